// Encodes requests to map a TCP port on an IPv4 router, and decodes the responses. The supported
// protocols are PCP (RFC 6887, section 11) and NAT-PMP (RFC 6886, section 3.3).

export const GATEWAY_PORT = 5_351
export const PCP_NONCE_BYTES = 12

export interface MappingRequest {
  /** Our address, as the router sees it. */
  readonly host: string
  readonly port: number
  /** The preferred public port. */
  readonly publicPort: number
  /** The requested lifetime. Zero removes the mapping. */
  readonly seconds: number
  /** PCP requires the same nonce to renew or remove a mapping. */
  readonly nonce: Uint8Array
}

export interface Lease {
  readonly publicPort: number
  readonly seconds: number
}

export interface MappingProtocol {
  encode(request: MappingRequest): Uint8Array
  /** Returns undefined if the datagram is not a response to this request. */
  decode(answer: Uint8Array, request: MappingRequest): Lease | 'refused' | undefined
}

/** In both protocols, the first byte is the version, and the second one the opcode. */
const RESPONSE_BIT = 0x80
const SUCCESS = 0

function dataView(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
}

/** Returns true if the datagram is a response, and is long enough to have a result code. */
function isResponse(datagram: Uint8Array): boolean {
  return datagram.length >= 4 && (datagram[1] as number) >= RESPONSE_BIT
}

const PCP_VERSION = 2
const PCP_MAP = 1
const PCP_BYTES = 60
const IP_PROTOCOL_TCP = 6

/** The offsets of the fields, which requests and responses have in the same places. */
const PCP_FIELD = {
  result: 3,
  seconds: 4,
  host: 8,
  nonce: 24,
  protocol: 36,
  port: 40,
  publicPort: 42,
  publicHost: 44,
}

/** PCP writes every address as IPv6. */
function ipv4AsIpv6(host: string): number[] {
  const prefix = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff]
  return [...prefix, ...host.split('.').map(Number)]
}

export const PCP: MappingProtocol = {
  encode({ host, port, publicPort, seconds, nonce }) {
    const bytes = new Uint8Array(PCP_BYTES)
    const view = dataView(bytes)

    bytes.set([PCP_VERSION, PCP_MAP])
    view.setUint32(PCP_FIELD.seconds, seconds)
    bytes.set(ipv4AsIpv6(host), PCP_FIELD.host)

    bytes.set(nonce, PCP_FIELD.nonce)
    bytes[PCP_FIELD.protocol] = IP_PROTOCOL_TCP
    view.setUint16(PCP_FIELD.port, port)
    view.setUint16(PCP_FIELD.publicPort, publicPort)
    bytes.set(ipv4AsIpv6('0.0.0.0'), PCP_FIELD.publicHost) // Any public IPv4 address.

    return bytes
  },

  decode(answer, { port, nonce }) {
    if (!isResponse(answer)) {
      return undefined
    }

    // A router that supports only NAT-PMP responds with that protocol's version number.
    if (answer[0] !== PCP_VERSION) {
      return 'refused'
    }

    // An error response may be too short to say which request it answers.
    const isError = answer[PCP_FIELD.result] !== SUCCESS
    if (answer.length < PCP_BYTES) {
      return isError ? 'refused' : undefined
    }

    const view = dataView(answer)
    const isForOurRequest =
      nonce.every((byte, index) => byte === answer[PCP_FIELD.nonce + index]) &&
      view.getUint16(PCP_FIELD.port) === port
    if (!isForOurRequest) {
      return undefined
    }

    if (isError) {
      return 'refused'
    }

    return {
      publicPort: view.getUint16(PCP_FIELD.publicPort),
      seconds: view.getUint32(PCP_FIELD.seconds),
    }
  },
}

const PMP_VERSION = 0
const PMP_MAP_TCP = 2
const PMP_REQUEST_BYTES = 12
const PMP_RESPONSE_BYTES = 16

/** The offsets of the fields. */
const PMP_REQUEST = { port: 4, publicPort: 6, seconds: 8 }
const PMP_RESPONSE = { result: 2, port: 8, publicPort: 10, seconds: 12 }

export const NAT_PMP: MappingProtocol = {
  encode({ port, publicPort, seconds }) {
    const bytes = new Uint8Array(PMP_REQUEST_BYTES)
    const view = dataView(bytes)
    const isRemoval = seconds === 0

    bytes.set([PMP_VERSION, PMP_MAP_TCP])
    view.setUint16(PMP_REQUEST.port, port)
    view.setUint16(PMP_REQUEST.publicPort, isRemoval ? 0 : publicPort)
    view.setUint32(PMP_REQUEST.seconds, seconds)

    return bytes
  },

  decode(answer, { port }) {
    if (!isResponse(answer)) {
      return undefined
    }

    if (answer[0] !== PMP_VERSION) {
      return 'refused'
    }

    // An error response may be too short to say which request it answers.
    const view = dataView(answer)
    const isError = view.getUint16(PMP_RESPONSE.result) !== SUCCESS
    if (answer.length < PMP_RESPONSE_BYTES) {
      return isError ? 'refused' : undefined
    }

    const isForOurRequest =
      answer[1] === RESPONSE_BIT + PMP_MAP_TCP && view.getUint16(PMP_RESPONSE.port) === port
    if (!isForOurRequest) {
      return undefined
    }

    if (isError) {
      return 'refused'
    }

    return {
      publicPort: view.getUint16(PMP_RESPONSE.publicPort),
      seconds: view.getUint32(PMP_RESPONSE.seconds),
    }
  },
}
