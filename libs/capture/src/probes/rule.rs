//! Builds a rule from the same expressions as nft, which `nft --debug=netlink` prints. Each public method names its notation
//! in nft, and each expression names its attributes in the order of their use.

use std::ops::RangeInclusive;

use isthmus_base::netlink::Attributes;

const NFT_REG_VERDICT: u32 = 0;
const NFT_REG_1: u32 = 1;
const NFT_REG_2: u32 = 2;
/// The first four bytes of `NFT_REG_1`. Each later number is four bytes further.
const NFT_REG32_00: u32 = 8;
const NFT_CMP_EQ: u32 = 0;
const NFT_CMP_NEQ: u32 = 1;
const NFT_CMP_LTE: u32 = 3;
const NFT_CMP_GTE: u32 = 5;
const NFT_META_SKUID: u32 = 10;
const NFT_META_NFPROTO: u32 = 15;
const NFT_META_L4PROTO: u32 = 16;
const NFT_PAYLOAD_NETWORK_HEADER: u32 = 1;
const NFT_PAYLOAD_TRANSPORT_HEADER: u32 = 2;
const NFT_CT_STATUS: u32 = 2;
const NFT_FIB_RESULT_ADDRTYPE: u32 = 3;
const NFTA_FIB_F_SADDR: u32 = 1;
const NFT_NAT_SNAT: u32 = 0;
const NF_DROP: i32 = 0;
const NFT_RETURN: i32 = -5;
const IPS_DST_NAT: u32 = 0x20;
const RTN_LOCAL: u32 = 2;
const IPPROTO_TCP: u8 = 6;
pub(super) const NFPROTO_INET: u8 = 1;

/// Offsets in the header of TCP, and two of its flags.
const SOURCE_PORT: u32 = 0;
const DESTINATION_PORT: u32 = 2;
const FLAGS: u32 = 13;
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;

/// A set of addresses of one family, each with a port.
#[derive(Clone, Copy, Debug)]
pub(super) struct Set {
    pub(super) name: &'static str,
    /// The number by which nft knows the type of the addresses.
    pub(super) address_type: u32,
    pub(super) address_length: u32,
    nfproto: u8,
    destination_offset: u32,
}

impl Set {
    pub(super) const IPV4: Self =
        Self { name: "ip_targets", address_type: 7, address_length: 4, nfproto: 2, destination_offset: 16 };
    pub(super) const IPV6: Self =
        Self { name: "ip6_targets", address_type: 8, address_length: 16, nfproto: 10, destination_offset: 24 };
}

/// The expressions of a rule.
#[derive(Debug)]
pub(super) struct Rule(pub(super) Vec<Attributes>);

impl Rule {
    /// `meta l4proto tcp`
    pub(super) fn tcp() -> Self {
        Self(vec![]).meta(NFT_META_L4PROTO).compare(NFT_CMP_EQ, &[IPPROTO_TCP])
    }

    /// `tcp flags & (syn | ack) == syn`, or `!= syn`
    pub(super) fn syn(self, is_syn: bool) -> Self {
        let operator = if is_syn { NFT_CMP_EQ } else { NFT_CMP_NEQ };
        self.payload(NFT_REG_1, NFT_PAYLOAD_TRANSPORT_HEADER, FLAGS, 1).mask(&[SYN | ACK]).compare(operator, &[SYN])
    }

    /// `meta skuid USER`
    pub(super) fn user(self, user: u32) -> Self {
        self.meta(NFT_META_SKUID).compare(NFT_CMP_EQ, &user.to_ne_bytes())
    }

    /// `ct status & dnat == 0`
    pub(super) fn without_dnat(self) -> Self {
        // `NFTA_CT_DREG`, `_KEY`
        self.push("ct", &Attributes::new().number(1, NFT_REG_1).number(2, NFT_CT_STATUS))
            .mask(&IPS_DST_NAT.to_ne_bytes())
            .compare(NFT_CMP_EQ, &[0; 4])
    }

    /// `ip daddr . tcp dport @SET`, or `ip6`
    pub(super) fn destination_in(self, set: Set) -> Self {
        self.meta(NFT_META_NFPROTO)
            .compare(NFT_CMP_EQ, &[set.nfproto])
            .payload(NFT_REG_1, NFT_PAYLOAD_NETWORK_HEADER, set.destination_offset, set.address_length)
            .payload(NFT_REG32_00 + set.address_length / 4, NFT_PAYLOAD_TRANSPORT_HEADER, DESTINATION_PORT, 2)
            // `NFTA_LOOKUP_SET`, `_SREG`
            .push("lookup", &Attributes::new().text(1, set.name).number(2, NFT_REG_1))
    }

    /// `tcp sport FIRST-LAST`
    pub(super) fn source_port_in(self, ports: RangeInclusive<u16>) -> Self {
        self.payload(NFT_REG_1, NFT_PAYLOAD_TRANSPORT_HEADER, SOURCE_PORT, 2)
            .compare(NFT_CMP_GTE, &ports.start().to_be_bytes())
            .compare(NFT_CMP_LTE, &ports.end().to_be_bytes())
    }

    /// `fib saddr type local`
    pub(super) fn local_source(self) -> Self {
        // `NFTA_FIB_DREG`, `_RESULT`, `_FLAGS`
        let fib = Attributes::new().number(1, NFT_REG_1).number(2, NFT_FIB_RESULT_ADDRTYPE).number(3, NFTA_FIB_F_SADDR);
        self.push("fib", &fib).compare(NFT_CMP_EQ, &RTN_LOCAL.to_ne_bytes())
    }

    /// `snat to :FIRST-LAST`
    pub(super) fn then_snat(self, ports: RangeInclusive<u16>) -> Self {
        // `NFTA_IMMEDIATE_DREG`, `_DATA`
        let load = |register, port: &u16| Attributes::new().number(1, register).data(2, &port.to_be_bytes());
        // `NFTA_NAT_TYPE`, `_FAMILY`, `_REG_PROTO_MIN`, `_REG_PROTO_MAX`
        let nat = Attributes::new()
            .number(1, NFT_NAT_SNAT)
            .number(2, NFPROTO_INET.into())
            .number(5, NFT_REG_1)
            .number(6, NFT_REG_2);
        self.push("immediate", &load(NFT_REG_1, ports.start()))
            .push("immediate", &load(NFT_REG_2, ports.end()))
            .push("nat", &nat)
    }

    /// `return`
    pub(super) fn then_return(self) -> Self {
        self.verdict(NFT_RETURN)
    }

    /// `drop`
    pub(super) fn then_drop(self) -> Self {
        self.verdict(NF_DROP)
    }

    /// `NFTA_DATA_VERDICT` with `NFTA_VERDICT_CODE`; `NFTA_IMMEDIATE_DREG`, `_DATA`
    fn verdict(self, code: i32) -> Self {
        let data = Attributes::new().nested(2, &Attributes::new().number(1, code.cast_unsigned()));
        self.push("immediate", &Attributes::new().number(1, NFT_REG_VERDICT).nested(2, &data))
    }

    /// `NFTA_META_DREG`, `_KEY`
    fn meta(self, key: u32) -> Self {
        self.push("meta", &Attributes::new().number(1, NFT_REG_1).number(2, key))
    }

    /// `NFTA_PAYLOAD_DREG`, `_BASE`, `_OFFSET`, `_LEN`
    fn payload(self, register: u32, header: u32, offset: u32, length: u32) -> Self {
        self.push(
            "payload",
            &Attributes::new().number(1, register).number(2, header).number(3, offset).number(4, length),
        )
    }

    /// `NFTA_BITWISE_SREG`, `_DREG`, `_LEN`, `_MASK`, `_XOR`
    fn mask<const LENGTH: usize>(self, mask: &[u8; LENGTH]) -> Self {
        let registers = Attributes::new().number(1, NFT_REG_1).number(2, NFT_REG_1);
        self.push("bitwise", &registers.number(3, LENGTH as u32).data(4, mask).data(5, &[0; LENGTH]))
    }

    /// `NFTA_CMP_SREG`, `_OP`, `_DATA`
    fn compare(self, operator: u32, value: &[u8]) -> Self {
        self.push("cmp", &Attributes::new().number(1, NFT_REG_1).number(2, operator).data(3, value))
    }

    /// `NFTA_EXPR_NAME`, `_DATA`
    fn push(mut self, name: &str, attributes: &Attributes) -> Self {
        self.0.push(Attributes::new().text(1, name).nested(2, attributes));
        self
    }
}
