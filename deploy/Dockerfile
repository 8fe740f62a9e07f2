# Builds the kluis image on Debian slim. It runs as a non-root user, needs no shell at run time, and writes
# only to the data directory. Paths are the same as in the Debian packages; /usr/bin/kluisd is a symbolic
# link for configurations that use that path.
#
#   docker build -f deploy/Dockerfile --target kluis  -t kluis .    kluisd and kluis
#   docker build -f deploy/Dockerfile --target archiver -t kluis-archiver .   kluis and rclone
#   docker build -f deploy/Dockerfile --target drills -t kluis-drills .   with the load generator and
#                                                                       the drills' network simulator
#
# The build does not see the git repository, so deploy/image passes the arguments VERSION and COMMIT from
# deploy/version. Without them the labels are empty, and programs built from a checkout do not know their commit.
#
# deploy/image can build BASE without a registry. The build is reproducible for the same sources, base and
# packages: timestamps come from SOURCE_DATE_EPOCH, build paths are stripped, and machine-specific files
# (logs, caches, generated ids) are not copied. Packages are the current ones of BASE's Debian release.
ARG BASE=debian:bookworm-slim

FROM ${BASE} AS build
ENV LC_ALL=C DEBIAN_FRONTEND=noninteractive KLUIS_DEBIAN_TOOLS=1
WORKDIR /src
COPY deploy/install deploy/packages deploy/
RUN deploy/install build
COPY . .
ARG SOURCE_DATE_EPOCH=1700000000
ARG JOBS=2
ARG COMMIT
ENV SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH}
RUN cmake --preset release -DKLUIS_COMMIT="$COMMIT" -DCMAKE_DISABLE_PRECOMPILE_HEADERS=ON \
        -DCMAKE_C_FLAGS=-ffile-prefix-map=/src=. -DCMAKE_CXX_FLAGS=-ffile-prefix-map=/src=. \
    && cmake --build --preset release -j "$JOBS" --target kluisd kluis kluis-load kluis-link kluis-drill-client \
    && install -D -s -t /out/kluis/usr/sbin build/release/server/kluisd \
    && install -D -s -t /out/kluis/usr/bin build/release/client/cli/kluis \
    && install -t /out/kluis/usr/bin deploy/systemd/kluis-restart \
    && ln -s ../sbin/kluisd /out/kluis/usr/bin/kluisd \
    && install -D -s -t /out/drills/usr/bin build/release/tests/cluster/kluis-load \
        build/release/tests/drills/kluis-link build/release/tests/drills/kluis-drill-client \
    && find /out -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +

FROM ${BASE} AS run
ARG SOURCE_DATE_EPOCH=1700000000
ENV LC_ALL=C DEBIAN_FRONTEND=noninteractive
COPY deploy/install deploy/packages /tmp/deploy/
RUN /tmp/deploy/install run \
    && groupadd -g 10001 kluis && useradd -u 10001 -g 10001 -M -d /var/lib/kluis -s /usr/sbin/nologin kluis \
    && install -d -o 10001 -g 10001 -m 0700 /var/lib/kluis && install -d /etc/kluis \
    && apt-get clean \
    && rm -rf /tmp/deploy /var/lib/apt/lists/* /var/cache/apt/* /var/cache/debconf/*-old /var/cache/ldconfig/aux-cache \
        /var/lib/dpkg/*-old /etc/*- /var/log/* \
    && find / -xdev '(' -path /proc -o -path /sys -o -path /dev ')' -prune -o \
        -newermt "@$SOURCE_DATE_EPOCH" -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +

FROM run AS kluis
ARG VERSION
ARG COMMIT
LABEL org.opencontainers.image.version="$VERSION" org.opencontainers.image.revision="$COMMIT"
COPY --from=build /out/kluis/ /
USER 10001:10001
VOLUME /var/lib/kluis
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/sbin/kluisd"]
CMD ["--help"]

# rclone has an image of its own, because it adds 57 MB and the nodes do not need it.
FROM run AS archiver
ARG SOURCE_DATE_EPOCH=1700000000
RUN apt-get update -qq && apt-get install -y -qq --no-install-recommends rclone >/dev/null \
    && apt-get clean \
    && rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/cache/ldconfig/aux-cache /var/lib/dpkg/*-old /var/log/* \
    && find / -xdev '(' -path /proc -o -path /sys -o -path /dev ')' -prune -o \
        -newermt "@$SOURCE_DATE_EPOCH" -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +
ARG VERSION
ARG COMMIT
LABEL org.opencontainers.image.version="$VERSION" org.opencontainers.image.revision="$COMMIT"
COPY --from=build /out/kluis/usr/bin/kluis /usr/bin/
USER 10001:10001
ENTRYPOINT ["/usr/bin/kluis"]
CMD ["--help"]

# The drills need libfaketime to simulate wrong clocks, and their clients need the test library cmocka.
FROM run AS drills
ARG SOURCE_DATE_EPOCH=1700000000
USER 0:0
RUN apt-get update -qq && apt-get install -y -qq --no-install-recommends faketime libcmocka0 >/dev/null \
    && apt-get clean \
    && rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/cache/ldconfig/aux-cache /var/lib/dpkg/*-old /var/log/* \
    && find / -xdev '(' -path /proc -o -path /sys -o -path /dev ')' -prune -o \
        -newermt "@$SOURCE_DATE_EPOCH" -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +
ARG VERSION
ARG COMMIT
LABEL org.opencontainers.image.version="$VERSION" org.opencontainers.image.revision="$COMMIT"
COPY --from=build /out/kluis/ /out/drills/ /
USER 10001:10001
ENTRYPOINT ["/usr/sbin/kluisd"]
CMD ["--help"]
