"""travel.py PICTURES [JOURNEY...]: starts the nodes and Chromium, and runs the journeys. See `run`."""
import sys
import time
import traceback

from browser import Browser
from journeys import VAULTS, Journeys, LastJourneys, create_user, prepare
from nodes import Nodes, run
from results import RESULT_VAULTS, Results


def names_of(journeys):
    return [name for name in vars(type(journeys)) if not name.startswith("_")]


def travel(b, journeys, names=None):
    """Yields for each journey whether it passed, and stops after the first failure."""
    for name in names or names_of(journeys):
        began = time.monotonic()
        try:
            getattr(journeys, name)(b)
            assert not b.complaints, b.complaints
        except Exception:
            page = b.evaluate("document.body.innerText")[-2000:]
            print(f"FAILED {b.width}: {name}\n{traceback.format_exc()}\n{page}")
            print(run("tail", "-n", "5", "n1.log", "n2.log", "n3.log"))
            b.photograph("failed")
            yield False
            return
        print(f"ok {b.width}: {name.replace('_', ' ')} ({time.monotonic() - began:.1f} s)")
        yield True


def travel_all(b, nodes):
    robot = prepare()
    for width, vaults in VAULTS.items():
        b.resize(width)
        b.requests.clear()
        yield from travel(b, Journeys(nodes, robot, *vaults))
    yield from travel(b, Results(b, nodes))
    yield from travel(b, LastJourneys())


def main(pictures, *chosen):
    results = []
    try:
        nodes = Nodes(["archive", "large", *(f"{use}-{width}" for use in ("moved", "stale") for width in VAULTS),
                       "approved", *sum(VAULTS.values(), ()), *RESULT_VAULTS])
        b = Browser("ca/ca.crt", pictures)
        nodes.wait_until_well()
        create_user()
        for passed in travel(b, Results(b, nodes), chosen) if chosen else travel_all(b, nodes):
            results.append(passed)
            if not passed:
                break
    except Exception:
        traceback.print_exc()
        results.append(False)
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
