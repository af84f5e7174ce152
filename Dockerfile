# One image with holdfast, ctrler, kv, kvctl and kvctl-cloud. Only plain Dockerfile syntax, so that every builder accepts it.
#
#   docker build -t holdfast .
#   docker run -p 6379:6379 -v holdfast:/data -e HOLDFAST_PASSWORD=… holdfast

FROM rust:1.100-slim-bookworm AS build
WORKDIR /src
COPY . .
# holdfast is kvctl under another name, so a link saves building it.
RUN cargo build --profile dist --locked -p kv -p kv-cloud --bin ctrler --bin kv --bin kvctl --bin kvctl-cloud \
 && mkdir /out \
 && cp target/dist/ctrler target/dist/kv target/dist/kvctl target/dist/kvctl-cloud /out/ \
 && ln -s kvctl /out/holdfast

FROM debian:bookworm-slim
# The servers run without privileges and can write only to /data.
RUN useradd --uid 10001 --user-group --no-create-home --shell /usr/sbin/nologin holdfast \
 && mkdir /data \
 && chown holdfast:holdfast /data
COPY --from=build /out/ /usr/local/bin/
USER holdfast
WORKDIR /data
# A published port does not lead to the container's loopback interface. On all interfaces, `holdfast start`
# needs HOLDFAST_PASSWORD or HOLDFAST_INSECURE=true.
ENV HOLDFAST_BIND=* HOLDFAST_DATA=/data
VOLUME /data
# The ports for Redis clients and for HTTP. With HOLDFAST_JOIN, the machines also use 7000, 7010 and 7011.
EXPOSE 6379 10000
# The image has no ENTRYPOINT, so a command can name any of the programs.
CMD ["holdfast", "start"]
