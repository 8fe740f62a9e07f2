#!/usr/bin/env bash
# test_round_trip_objects.sh KLUISD KLUIS [FILTER]: runs round_trip_objects.py against a private
# node. KLUIS_SEED repeats a run. FILTER selects the checks whose name contains it.
set -eu
here=$(dirname "$(realpath "$0")")
. "$here/gate.sh"
seed=${KLUIS_SEED:-$SRANDOM}
echo "KLUIS_SEED=$seed"
python3 -B "$here/round_trip_objects.py" "$https" "$seed" "${3-}"
