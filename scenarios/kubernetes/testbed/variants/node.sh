# shellcheck shell=bash disable=SC2154  # `node` sources this file, and sets the variables.
# What the variants of `up` change in a node.

has_variant() {
    grep -qx "$1" "$RUN/$cluster/variants"
}

# dual TEXT prints a comma and the text in a dual-stack cluster, and otherwise nothing.
dual() {
    ! has_variant dual-stack || echo ",$1"
}

replace_programs() {
    # The /bin/sh of Bottlerocket exists, but runs no scripts. The test bed itself uses bash.
    ! has_variant no-shell || mount --bind /bin/false /bin/sh
    has_variant new-nft || return 0
    local libraries
    libraries=$STATE/nft/usr/lib/$(uname -m)-linux-gnu
    cat >"$directory/nft" <<END
#!/bin/bash
# The extensions of the machine's iptables do not fit these libraries.
export XTABLES_LIBDIR=$libraries/xtables
exec "$libraries"/ld-linux-*.so.? --library-path "$libraries" "$STATE/nft/usr/sbin/nft" "\$@"
END
    chmod +x "$directory/nft"
    mount --bind "$directory/nft" /usr/sbin/nft
    # An older nft crashes on this set, as on those of a firewall or of kube-proxy.
    nft 'add table inet firewall; add set inet firewall blocked { type ipv4_addr; }'
}

# IPv6 connects the nodes and the pods of one cluster.
configure_ipv6() {
    local other
    echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
    echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
    ip addr add "$address6/64" dev eth0 nodad
    # The node needs some route to a Service before kube-proxy's rules can translate its address.
    ip -6 route add default dev eth0
    for other in $(seq "$NODES"); do
        [ "$other" = "$node_number" ] || ip route add "$pod_network6:$other::/64" via "${address6%:*}:$other"
    done
}

start_enforcer() {
    local has_ipv6=false
    local -x PATH=$BED/variants/enforcer-bin:$PATH
    ! has_variant dual-stack || has_ipv6=true
    # The enforcer saves and restores the whole table `filter`, which would lose the chains that kube-proxy is just adding.
    if has_variant iptables; then
        until iptables -t nat -S KUBE-MARK-MASQ &>/dev/null; do sleep 0.5; done
        while $has_ipv6 && ! ip6tables -t nat -S KUBE-MARK-MASQ &>/dev/null; do sleep 0.5; done
    fi
    supervise enforcer --kubeconfig="$pki/admin.kubeconfig" --hostname-override="$node" --enable-ipv6="$has_ipv6" \
        --master="https://10.200.$cluster_number.1:6443" --service-cluster-ip-range="$services"
}
