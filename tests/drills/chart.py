"""chart.py JSON SVG: draws the README's chart from the report of `deploy/drill home-lost --json JSON`."""
import json
import math
import sys
from pathlib import Path

WIDTH, HEIGHT, LEFT, RIGHT = 900, 340, 70, 880
LANES, LANE_HEIGHT = {"west": 180, "east": 290}, 76  # Each vault's baseline.
BEFORE_MS, SLOTS_PER_BAR = 2000, 2
GREY, RED, TEAL = "#59636e", "#c1121f", "#2a8c85"


def text(x, y, words, anchor="start", more=""):
    return f'<text x="{x:.0f}" y="{y}" text-anchor="{anchor}" {more}>{words}</text>'


def elements(drill):
    fault, slot_ms = drill["fault_ms"], drill["slot_ms"]
    bar_ms = slot_ms * SLOTS_PER_BAR
    slots = range((fault - BEFORE_MS) // slot_ms, drill["duration_ms"] // slot_ms - SLOTS_PER_BAR, SLOTS_PER_BAR)
    begin, end = slots[0] * slot_ms, slots[-1] * slot_ms + bar_ms
    rates = {vault: [sum(counts[i:i + SLOTS_PER_BAR]) * 1000 / bar_ms for i in slots]
             for vault, counts in drill["answered"]["east"]["writes_by_vault"].items()}
    top = math.ceil(max(map(max, rates.values())) / 20) * 20
    bottom = max(LANES.values())

    def x(ms):
        return LEFT + (ms - begin) / (end - begin) * (RIGHT - LEFT)

    # The chart has its own background, because a page's theme need not match the browser's colour scheme.
    yield f'<rect x=".5" y=".5" width="{WIDTH - 1}" height="{HEIGHT - 1}" rx="8" fill="#fff" stroke="#d1d9e0"/>'
    yield text(LEFT, 28, "Losing the region west, as clients in east see it", more='font-size="16" font-weight="bold"')
    yield text(LEFT, 48, f"Longest time without writes: {drill['no_writes_ms'] / 1000:.1f} s. "
                         f"Acknowledged writes lost: {drill['writes_lost']}.")
    for vault, base in LANES.items():
        for rate in 0, top // 2, top:
            y = base - LANE_HEIGHT * rate // top
            yield f'<path d="M{LEFT} {y}H{RIGHT}" stroke="{"#e4e8ec" if rate else GREY}"/>'
            yield text(LEFT - 8, y + 4, rate, "end")
        bars = "".join(f"M{x(i * slot_ms):.1f} {base}v{-LANE_HEIGHT * rate / top:.1f}"
                       f"H{x(i * slot_ms + bar_ms) - 1:.1f}V{base}z" for i, rate in zip(slots, rates[vault]) if rate)
        yield f'<path d="{bars}" fill="{TEAL}"/>'
        yield text(RIGHT, base - LANE_HEIGHT - 6, f"Vault with home region {vault}", "end", 'font-weight="bold"')
    repair, = (event["ms"] for event in drill["timeline"] if event["event"] == "power is back in west")
    for ms, label, colour in (fault, "West loses power", RED), (repair, "Power returns", GREY):
        yield f'<path d="M{x(ms):.1f} 64V{bottom}" stroke="{colour}" stroke-width="2" stroke-dasharray="5 3"/>'
        yield text(x(ms) + 6, 76, label, more=f'fill="{colour}"')
    for ms in range(fault - BEFORE_MS, end, 2000):
        yield f'<path d="M{x(ms):.1f} {bottom}v5" stroke="{GREY}"/>'
        yield text(x(ms), bottom + 19, (ms - fault) // 1000, "middle")
    yield text((LEFT + RIGHT) / 2, bottom + 38, "Seconds after the fault", "middle")
    yield text(-195, 24, "Acknowledged writes per second", "middle", 'transform="rotate(-90)"')


def main():
    drill, = json.loads(Path(sys.argv[1]).read_text())
    assert drill["name"] == "home-lost" and drill["passed"], "the chart needs a passed run of the drill home-lost"
    Path(sys.argv[2]).write_text("\n".join((
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" width="{WIDTH}" role="img" '
        'font-family="sans-serif" font-size="13" fill="#1f2328">',
        "<title>Writes per second during the drill home-lost</title>", *elements(drill), "</svg>\n")))


main()
