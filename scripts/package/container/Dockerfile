# From the root of the repository: docker build -f scripts/package/container/Dockerfile -t hypertide .
FROM rust:1.100-bookworm AS build
WORKDIR /source
COPY . .
RUN --mount=type=cache,target=/source/target --mount=type=cache,target=/usr/local/cargo/registry \
    scripts/package.sh /package

FROM debian:bookworm-slim
# For the health check.
RUN apt-get update && apt-get install --yes --no-install-recommends curl && rm -r /var/lib/apt/lists
RUN --mount=from=build,source=/package,target=/package dpkg --install /package/*.deb \
    && install -d -o hypertide -m 700 /tokens
COPY scripts/package/container/start-node.sh /usr/local/bin/start-node
USER hypertide
VOLUME /var/lib/hypertide
EXPOSE 5440 5450 5460 5461 5480 5481
CMD ["hypertide", "--help"]
