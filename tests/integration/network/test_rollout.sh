#!/usr/bin/env bash
# Usage: test_rollout.sh
# Tests which pods the Helm chart's rollout evicts, and that a pod's copy of the seal follows its Secret. Shell functions
# stand in for Kubernetes and for the nodes' metrics; tests/kubernetes runs the chart with real ones.
set -eu
root=$(realpath "$(dirname "$0")/../../..")
dir=$(mktemp -d)
trap 'rm -r "$dir"' EXIT
cd "$dir"
mkdir -p etc/kluis/{scripts,seal,config,tls} run/kluis tmp bin
for script in rollout start configure; do
    sed -E "s,([ \"(<>])/(etc/kluis|run/kluis|tmp)/,\1$dir/\2/,g" \
        "$root/deploy/helm/kluis/scripts/$script" >"etc/kluis/scripts/$script"
done
fail() { echo "FAIL: $*" >&2; exit 1; }

# The pause after the first round ends the rollout.
cat >etc/kluis/scripts/api <<'END'
api() {
    local ready=True
    [ "$3" != "pods/$unready" ] || { ready=False; unready_since[$unready]=-100; }
    status=200
    case $3 in
    */eviction) basename "${3%/*}" >>evicted ;;
    statefulsets/*) reply='{"generation":2,"observedGeneration":2,"updateRevision":"new"}' ;;
    pods/*) reply='{"controller-revision-hash":"'$revision'","conditions":[{"type":"Ready","status":"'$ready'"}]}' ;;
    esac
}
timeout() { cat "${!#}.metrics"; }
sleep() { [ "$1" = 2 ] || exit 3; }
END

# evicts PODS: runs one round, which must evict exactly these pods.
evicts() {
    : >evicted
    bash etc/kluis/scripts/rollout 600 n-{0,1,2}.test >log 2>&1 || true
    [ "$(cat evicted)" = "$1" ] || fail "evicted '$(cat evicted)' instead of '$1': $(cat log)"
}
reports() { echo "kluis_problem{kind=\"$2\",level=\"notice\"} $3" >"$1.test.metrics"; }

export unready='' revision=old
for pod in n-0 n-1 n-2; do reports $pod restart_unsafe 0; done
evicts n-0
for problem in restart_unsafe seal_file_stale disk_stalled emergency_reads; do
    grep -q "{\"$problem\"," "$root/server/node/metrics/health.c" || fail "nodes have no problem $problem"
    reports n-2 $problem 1
    evicts ''
    grep -q "n-2 must not restart.*$problem" log || fail "the cause is not named: $(cat log)"
    unready=n-2 evicts ''
    unready=n-1 evicts n-1
done
revision=new evicts ''
grep -q 'all 3 nodes are current' log || fail "a rollout without restarts must succeed: $(cat log)"
reports n-2 emergency_reads 0
evicts n-0
echo 'kluis_feature_level{group="0"} 17' >n-2.test.metrics
evicts ''
grep -q 'run kluis cluster upgrade' log || fail "the step is not named: $(cat log)"
unready=n-1 evicts ''
echo 'kluis_feature_level{group="0"} 19' >n-2.test.metrics
evicts n-0
rm n-2.test.metrics
unready=n-2 evicts n-2

# ---- The stand-in for the node changes the Secret, and waits for its copy. The stand-in for sleep ends with it.
echo old >etc/kluis/seal/seal
touch etc/kluis/config/n-0.conf etc/kluis/tls/n-0.crt
cat >bin/kluisd <<'END'
#!/bin/sh
echo new >etc/kluis/seal/seal
timeout 20 sh -c 'until cmp -s etc/kluis/seal/seal run/kluis/seal; do /bin/sleep 0.05; done'
touch ended
END
cat >bin/sleep <<'END'
#!/bin/sh
/bin/sleep 0.05
! grep -q new run/kluis/seal && [ ! -e ended ]
END
chmod +x bin/*
NODE=n-0 PATH=$dir/bin:$PATH bash etc/kluis/scripts/start | cat
[ "$(cat run/kluis/seal) $(stat -c %a run/kluis/seal)" = 'new 400' ] || fail "the pod has not copied the new seal"
