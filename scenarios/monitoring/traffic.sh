# shellcheck shell=sh
# traffic.sh HOST [OPTION OF CURL]...: calls the echo service over HTTP, gRPC and TCP, once a second for a quarter of an hour.
# The panels of errors need data, so some requests ask for the status 500, until the file that END_OF_ERRORS names exists.
host=$1
shift
for _ in $(seq 900); do
    curl -sS -m 5 "$@" -d hello "http://$host:9080/" "http://$host:9080/status/404"
    [ -e "${END_OF_ERRORS:-}" ] || curl -sS -m 5 "$@" -d hello "http://$host:9080/status/500"
    printf '\0\0\0\0\0' | curl -sS -m 5 "$@" --http2-prior-knowledge -H content-type:application/grpc --data-binary @- \
        "http://$host:9090/isthmus.demo.v1.Echo/Say"
    # This port returns all bytes and never closes.
    curl -s -m 0.5 "$@" --http0.9 "http://$host:9000/"
    sleep 0.5
done >/dev/null
