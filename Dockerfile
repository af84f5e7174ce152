# One image with ctrler, kv, kvctl and kvctl-cloud. Only plain Dockerfile syntax, so that every builder accepts it.

FROM rust:1.100-slim-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --profile dist --locked -p kv -p kv-cloud --bins \
 && mkdir /out \
 && cp target/dist/ctrler target/dist/kv target/dist/kvctl target/dist/kvctl-cloud /out/

FROM debian:bookworm-slim
# The servers run without privileges and can write only to /data.
RUN useradd --uid 10001 --user-group --no-create-home --shell /usr/sbin/nologin holdfast \
 && mkdir /data \
 && chown holdfast:holdfast /data
COPY --from=build /out/ /usr/local/bin/
USER holdfast
WORKDIR /data
CMD ["kvctl", "--help"]
