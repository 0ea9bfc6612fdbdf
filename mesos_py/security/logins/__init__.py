"""Logins with Unix accounts.

```text
laptop ──ssh──▶ command ──Unix socket──▶ agent of a login host ──HTTPS──▶ leader
makes a key     passes on the            asks the kernel for the          records the groups,
                public key               account, and vouches for it      and signs the key
```

The certificate proves only the account's name. The account's rights follow from its groups, which
the leader sends to all daemons with the security policy.

A task uses the same socket on any agent. An agent that is not a login host cannot vouch for an
account. It only names the account whose task is asking, and the leader signs for a few minutes if
it has launched work of that account there.
"""
