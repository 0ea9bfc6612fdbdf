"""The backend for Torque (pbs_server and pbs_mom)."""
