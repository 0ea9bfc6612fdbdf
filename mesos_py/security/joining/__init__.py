"""Join tokens, and the certificates that masters issue and renew for daemons.

```text
root CA                  stays in the operator's security directory
├── admin, alice, ...    users
├── join/agents          the key in a join token, which can only request a certificate
└── masters/m1           the intermediate CA ("issuer") of the master m1
    ├── master           that master's own certificate
    └── agents/a1        an agent that joined or renewed at that master
```
"""
