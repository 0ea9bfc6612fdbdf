"""These tests need PyTorch and Ray, so only `make test-training` collects them."""

import os

collect_ignore_glob = [] if "TRAINING_VENV" in os.environ else ["test_*.py"]
