#!/usr/bin/env bash
# Makes archive-1.tar.gz, an archive of format 1 with all kinds of edits: archive.sh KVCTL.
# It is made once, and never changes. `process/archives.rs` says what its three cuts have.
set -euo pipefail
kvctl=$1 out=$(dirname "$0")/archive-1.tar.gz dir=$(mktemp -d)
export KV_CTRLERS=127.0.0.1:23400 KV_ARCHIVE=$dir/archive KV_ARCHIVE_KEY_FILE=$dir/key
echo 'the key of a test, which protects nothing' >"$KV_ARCHIVE_KEY_FILE"
"$kvctl" up --port 23400 --ctrlers 1 --replicas 1 --shards 4 --data "$dir/data" >"$dir/up" &
trap 'kill $!; wait; rm -r "$dir"' EXIT
until grep -qx ready "$dir/up"; do sleep 0.1; done

ask() { redis-cli -e -p 25411 "$@" >/dev/null; }
cut() { timeout --preserve-status -s INT 3 "$kvctl" archive run --every 1h; }

ask mset stays 1 changes 1 goes 1
ask setrange long 40000 end
ask rpush list $(seq 5000)
ask hset was-a-hash field 1
ask acl setuser reader on '>secret' '~*' +get
cut
ask set changes 2
ask del goes was-a-hash
ask sadd was-a-hash member
ask ltrim list 4000 -1
ask append long ing
ask set lasts 1 exat 4000000000
cut
ask flushall
ask set later 1
cut
tar -C "$dir" --owner=0 --group=0 --numeric-owner --sort=name -czf "$out" archive key
