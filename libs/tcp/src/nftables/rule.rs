//! Builds a rule from the same expressions as nft, which `nft --debug=netlink` prints.

pub(crate) mod internal;

use std::net::{IpAddr, SocketAddr};

use isthmus_base::netlink::Attributes;

use crate::netlink::{LOOPBACK_INDEX, encode};

const NF_DROP: i32 = 0;
const NF_ACCEPT: i32 = 1;
const NFT_REG_VERDICT: u32 = 0;
const NFT_REG_1: u32 = 1;
const NFT_REG_2: u32 = 2;
const NFT_CMP_EQ: u32 = 0;
const NFT_CMP_NEQ: u32 = 1;
const NFT_META_MARK: u32 = 3;
const NFT_META_OIF: u32 = 5;
const NFT_META_SKUID: u32 = 10;
const NFT_META_NFPROTO: u32 = 15;
const NFT_META_L4PROTO: u32 = 16;
const NFT_PAYLOAD_NETWORK_HEADER: u32 = 1;
const NFT_PAYLOAD_TRANSPORT_HEADER: u32 = 2;
const NFT_PAYLOAD_CSUM_INET: u32 = 1;
const NFT_SOCKET_TRANSPARENT: u32 = 0;

const IPPROTO_TCP: u8 = 6;
const TCP_FLAGS_OFFSET: u32 = 13;
const TCP_CHECKSUM_OFFSET: u32 = 16;
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;

/// A list of expressions. Each method adds the expressions for the words of `nft` in its comment.
#[derive(Default)]
pub struct Rule(pub(super) Vec<Attributes>);

impl Rule {
    /// `meta l4proto tcp`
    pub fn tcp(self) -> Self {
        self.load_meta(NFT_META_L4PROTO).compare(NFT_CMP_EQ, &[IPPROTO_TCP])
    }

    /// `tcp flags & (syn | ack) != syn`
    pub fn tcp_after_syn(self) -> Self {
        self.tcp().compare_with_syn(NFT_CMP_NEQ)
    }

    /// `meta l4proto != tcp`
    pub(crate) fn not_tcp(self) -> Self {
        self.load_meta(NFT_META_L4PROTO).compare(NFT_CMP_NEQ, &[IPPROTO_TCP])
    }

    /// `oif != lo`
    pub(crate) fn not_to_loopback(self) -> Self {
        self.load_meta(NFT_META_OIF).compare(NFT_CMP_NEQ, &LOOPBACK_INDEX.to_ne_bytes())
    }

    /// `meta skuid != 4294967295`, which is the number of no user.
    pub(crate) fn has_user(self) -> Self {
        self.load_meta(NFT_META_SKUID).compare(NFT_CMP_NEQ, &[0xFF; 4])
    }

    /// `meta skuid & BIT != 0`
    pub(crate) fn user_has_bit(self, bit: u32) -> Self {
        self.load_meta(NFT_META_SKUID).bitwise(4, &bit.to_ne_bytes(), &[0; 4]).compare(NFT_CMP_NEQ, &[0; 4])
    }

    /// `tcp FIELD set VALUE`
    pub(crate) fn set_tcp_field(self, offset: u8, value: &[u8]) -> Self {
        self.tcp().load_value(NFT_REG_1, value).store_in_tcp_header(offset, value.len() as u32)
    }

    /// `tcp FIELD set tcp FIELD | BIT`, for a field of four bytes.
    pub(crate) fn set_tcp_bit(self, offset: u8, bit: u32) -> Self {
        self.tcp()
            .load_payload(NFT_REG_1, NFT_PAYLOAD_TRANSPORT_HEADER, offset.into(), 4)
            .bitwise(4, &(!bit).to_be_bytes(), &bit.to_be_bytes())
            .store_in_tcp_header(offset, 4)
    }

    /// `meta mark MARK`
    pub fn mark(self, mark: u32) -> Self {
        self.load_meta(NFT_META_MARK).compare(NFT_CMP_EQ, &mark.to_ne_bytes())
    }

    /// `ip daddr ADDRESS/LENGTH` or `ip6 daddr ADDRESS/LENGTH`. The length must be a multiple of 8.
    pub fn destination(self, address: IpAddr, prefix_length: u8) -> Self {
        let (family, mut prefix) = encode(address);
        let bytes = prefix_length / 8;
        prefix.truncate(bytes.into());
        let offset = if address.is_ipv4() { 16 } else { 24 };
        self.load_meta(NFT_META_NFPROTO)
            .compare(NFT_CMP_EQ, &[family])
            .load_payload(NFT_REG_1, NFT_PAYLOAD_NETWORK_HEADER, offset, bytes.into())
            .compare(NFT_CMP_EQ, &prefix)
    }

    /// `socket transparent 0`
    pub fn has_ordinary_socket(self) -> Self {
        let fields = Attributes::new().number(1, NFT_SOCKET_TRANSPARENT).number(2, NFT_REG_1);
        self.expression("socket", &fields).compare(NFT_CMP_EQ, &[0])
    }

    /// `tproxy ip to LISTENER` or `tproxy ip6 to LISTENER`
    pub fn tproxy(self, listener: SocketAddr) -> Self {
        let (family, address) = encode(listener.ip());
        let fields = Attributes::new().number(1, family.into()).number(2, NFT_REG_1).number(3, NFT_REG_2);
        self.load_value(NFT_REG_1, &address)
            .load_value(NFT_REG_2, &listener.port().to_be_bytes())
            .expression("tproxy", &fields)
    }

    /// `log group GROUP queue-threshold 1`
    pub fn log(self, group: u16) -> Self {
        self.expression("log", &Attributes::new().bytes(1, &group.to_be_bytes()).bytes(4, &1u16.to_be_bytes()))
    }

    /// `accept`
    pub fn accept(self) -> Self {
        self.verdict(NF_ACCEPT)
    }

    /// `drop`
    pub fn discard(self) -> Self {
        self.verdict(NF_DROP)
    }

    fn compare_with_syn(self, operator: u32) -> Self {
        self.load_payload(NFT_REG_1, NFT_PAYLOAD_TRANSPORT_HEADER, TCP_FLAGS_OFFSET, 1)
            .bitwise(1, &[SYN | ACK], &[0])
            .compare(operator, &[SYN])
    }

    /// `NFTA_DATA_VERDICT` with `NFTA_VERDICT_CODE`; `NFTA_IMMEDIATE_DREG`, `_DATA`
    fn verdict(self, code: i32) -> Self {
        let verdict = Attributes::new().nested(2, &Attributes::new().number(1, code.cast_unsigned()));
        self.expression("immediate", &Attributes::new().number(1, NFT_REG_VERDICT).nested(2, &verdict))
    }

    /// `NFTA_IMMEDIATE_DREG`, `_DATA`
    fn load_value(self, register: u32, value: &[u8]) -> Self {
        self.expression("immediate", &Attributes::new().number(1, register).data(2, value))
    }

    /// `NFTA_META_DREG`, `_KEY`
    fn load_meta(self, key: u32) -> Self {
        self.expression("meta", &Attributes::new().number(1, NFT_REG_1).number(2, key))
    }

    /// `NFTA_PAYLOAD_DREG`, `_BASE`, `_OFFSET`, `_LEN`
    fn load_payload(self, register: u32, header: u32, offset: u32, length: u32) -> Self {
        let fields = Attributes::new().number(1, register).number(2, header).number(3, offset).number(4, length);
        self.expression("payload", &fields)
    }

    fn store_in_tcp_header(self, offset: u8, length: u32) -> Self {
        let fields = Attributes::new()
            .number(2, NFT_PAYLOAD_TRANSPORT_HEADER)
            .number(3, offset.into())
            .number(4, length)
            .number(5, NFT_REG_1)
            .number(6, NFT_PAYLOAD_CSUM_INET)
            .number(7, TCP_CHECKSUM_OFFSET);
        self.expression("payload", &fields)
    }

    /// `NFTA_BITWISE_SREG`, `_DREG`, `_LEN`, `_MASK`, `_XOR`
    fn bitwise(self, length: u32, mask: &[u8], xor: &[u8]) -> Self {
        let fields =
            Attributes::new().number(1, NFT_REG_1).number(2, NFT_REG_1).number(3, length).data(4, mask).data(5, xor);
        self.expression("bitwise", &fields)
    }

    /// `NFTA_CMP_SREG`, `_OP`, `_DATA`
    fn compare(self, operator: u32, value: &[u8]) -> Self {
        self.expression("cmp", &Attributes::new().number(1, NFT_REG_1).number(2, operator).data(3, value))
    }

    /// `NFTA_EXPR_NAME`, `_DATA`
    fn expression(mut self, name: &str, fields: &Attributes) -> Self {
        self.0.push(Attributes::new().text(1, name).nested(2, fields));
        self
    }
}
