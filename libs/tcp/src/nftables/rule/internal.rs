//! The expressions that only the rules for the kubelet's probes need. They may change in any release.

use std::ops::RangeInclusive;

use isthmus_base::netlink::Attributes;

use super::{
    NFT_CMP_EQ, NFT_META_NFPROTO, NFT_META_SKUID, NFT_PAYLOAD_NETWORK_HEADER, NFT_PAYLOAD_TRANSPORT_HEADER, NFT_REG_1,
    NFT_REG_2, Rule,
};
use crate::netlink::{NFPROTO_INET, RTN_LOCAL};

/// The first four bytes of `NFT_REG_1`. Each later number is four bytes further.
const NFT_REG32_00: u32 = 8;
const NFT_CMP_LTE: u32 = 3;
const NFT_CMP_GTE: u32 = 5;
const NFT_CT_STATUS: u32 = 2;
const NFT_FIB_RESULT_ADDRTYPE: u32 = 3;
const NFTA_FIB_F_SADDR: u32 = 1;
const NFT_NAT_SNAT: u32 = 0;
const NFT_RETURN: i32 = -5;
const IPS_DST_NAT: u32 = 0x20;
/// Offsets in the header of TCP.
const SOURCE_PORT: u32 = 0;
const DESTINATION_PORT: u32 = 2;

/// A set of addresses of one family, each with a port.
#[derive(Clone, Copy, Debug)]
pub struct Set {
    pub(crate) name: &'static str,
    /// The number by which nft knows the type of the addresses.
    pub(crate) address_type: u32,
    pub(crate) address_length: u32,
    nfproto: u8,
    destination_offset: u32,
}

impl Set {
    /// The set of IPv4 addresses.
    pub const IPV4: Self =
        Self { name: "ip_targets", address_type: 7, address_length: 4, nfproto: 2, destination_offset: 16 };
    /// The set of IPv6 addresses.
    pub const IPV6: Self =
        Self { name: "ip6_targets", address_type: 8, address_length: 16, nfproto: 10, destination_offset: 24 };
}

#[doc(hidden)]
impl Rule {
    /// `tcp flags & (syn | ack) == syn`
    pub fn syn(self) -> Self {
        self.compare_with_syn(NFT_CMP_EQ)
    }

    /// `meta skuid USER`
    pub fn user(self, user: u32) -> Self {
        self.load_meta(NFT_META_SKUID).compare(NFT_CMP_EQ, &user.to_ne_bytes())
    }

    /// `ct status & dnat == 0`
    pub fn without_dnat(self) -> Self {
        // `NFTA_CT_DREG`, `_KEY`
        self.expression("ct", &Attributes::new().number(1, NFT_REG_1).number(2, NFT_CT_STATUS))
            .bitwise(4, &IPS_DST_NAT.to_ne_bytes(), &[0; 4])
            .compare(NFT_CMP_EQ, &[0; 4])
    }

    /// `ip daddr . tcp dport @SET`, or `ip6`
    pub fn destination_in(self, set: Set) -> Self {
        self.load_meta(NFT_META_NFPROTO)
            .compare(NFT_CMP_EQ, &[set.nfproto])
            .load_payload(NFT_REG_1, NFT_PAYLOAD_NETWORK_HEADER, set.destination_offset, set.address_length)
            .load_payload(NFT_REG32_00 + set.address_length / 4, NFT_PAYLOAD_TRANSPORT_HEADER, DESTINATION_PORT, 2)
            // `NFTA_LOOKUP_SET`, `_SREG`
            .expression("lookup", &Attributes::new().text(1, set.name).number(2, NFT_REG_1))
    }

    /// `tcp sport FIRST-LAST`
    pub fn source_port_in(self, ports: RangeInclusive<u16>) -> Self {
        self.load_payload(NFT_REG_1, NFT_PAYLOAD_TRANSPORT_HEADER, SOURCE_PORT, 2)
            .compare(NFT_CMP_GTE, &ports.start().to_be_bytes())
            .compare(NFT_CMP_LTE, &ports.end().to_be_bytes())
    }

    /// `fib saddr type local`
    pub fn local_source(self) -> Self {
        // `NFTA_FIB_DREG`, `_RESULT`, `_FLAGS`
        let fib = Attributes::new().number(1, NFT_REG_1).number(2, NFT_FIB_RESULT_ADDRTYPE).number(3, NFTA_FIB_F_SADDR);
        self.expression("fib", &fib).compare(NFT_CMP_EQ, &u32::from(RTN_LOCAL).to_ne_bytes())
    }

    /// `snat to :FIRST-LAST`
    pub fn snat(self, ports: RangeInclusive<u16>) -> Self {
        // `NFTA_NAT_TYPE`, `_FAMILY`, `_REG_PROTO_MIN`, `_REG_PROTO_MAX`
        let nat = Attributes::new()
            .number(1, NFT_NAT_SNAT)
            .number(2, NFPROTO_INET.into())
            .number(5, NFT_REG_1)
            .number(6, NFT_REG_2);
        self.load_value(NFT_REG_1, &ports.start().to_be_bytes())
            .load_value(NFT_REG_2, &ports.end().to_be_bytes())
            .expression("nat", &nat)
    }

    /// `return`
    pub fn then_return(self) -> Self {
        self.verdict(NFT_RETURN)
    }
}
