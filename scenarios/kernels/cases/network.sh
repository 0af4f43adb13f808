# shellcheck shell=bash
# Cases that need a second machine or a pod source this file.

# Connects the guest, at 10.77.0.1 and fd77::1, to the network namespace `peer`, at 10.77.0.2 and fd77::2.
connect_peer() {
    ip netns add peer
    ip -batch - <<END
link add eth0 type veth peer name eth0 netns peer
address add 10.77.0.1/24 dev eth0
address add fd77::1/64 dev eth0 nodad
link set eth0 up
END
    ip -netns peer -batch - <<END
address add 10.77.0.2/24 dev eth0
address add fd77::2/64 dev eth0 nodad
link set lo up
link set eth0 up
END
}

in_peer() { nsenter --net=/run/netns/peer "$@"; }
