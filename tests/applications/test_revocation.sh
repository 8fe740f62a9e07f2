#!/bin/sh
# test_revocation.sh PREFIX: runs the slow cases of certificate revocation (failover, moves, restores, limits and expiry),
# and a long run of the model test.
set -e
python3 -B "$(dirname "$0")/../cluster/certificates/test_revocation.py" "$1/sbin/kluisd" "$1/bin/kluis" --long
python3 -B "$(dirname "$0")/../cluster/certificates/test_revocation_model.py" "$1/sbin/kluisd" "$1/bin/kluis" 400
