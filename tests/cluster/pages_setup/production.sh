# Provides the waits and the further checks of deploy/docs/production.md.
# shellcheck shell=bash

# Takes the place of deploy/package, with the packages that tests/packages/run has built.
copy_built_packages() { [ -z "$KLUIS_PAGES_ROOT" ] || { mkdir build && cp -R /srv/packages build; }; }

scraped() { [ "$(on monitor promtool query instant http://localhost:9090 'up == 1' | wc -l)" = 5 ]; }
prometheus_has_scraped() { ! on monitor systemctl --quiet is-active prometheus || eventually scraped; }

checks_pass() { eventually kluis cluster check --output none 2>/dev/null || kluis cluster check >&2; }
