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

const ANSWER = 0x80
const viewOf = (bytes: Uint8Array) => new DataView(bytes.buffer, bytes.byteOffset, bytes.length)

const PCP_VERSION = 2
const PCP_MAP = 1
const IP_PROTOCOL_TCP = 6

export const PCP: MappingProtocol = {
  encode({ host, port, publicPort, seconds, nonce }) {
    const bytes = new Uint8Array(60)
    const view = viewOf(bytes)
    bytes.set([PCP_VERSION, PCP_MAP])
    view.setUint32(4, seconds)
    bytes.set([0xff, 0xff, ...host.split('.').map(Number)], 18)
    bytes.set(nonce, 24)
    bytes[36] = IP_PROTOCOL_TCP
    view.setUint16(40, port)
    view.setUint16(42, publicPort)
    bytes.set([0xff, 0xff], 54) // Any public IPv4 address.

    return bytes
  },
  decode(answer, { port, nonce }) {
    if (answer.length < 4 || (answer[1] as number) < ANSWER) {
      return undefined
    }

    // A router that supports only NAT-PMP responds with that protocol's version number.
    if (answer[0] !== PCP_VERSION || answer[3] !== 0) {
      return 'refused'
    }

    const view = viewOf(answer)
    const isOurs = answer.length >= 60 && nonce.every((byte, i) => byte === answer[24 + i])
    if (!isOurs || view.getUint16(40) !== port) {
      return undefined
    }

    return { publicPort: view.getUint16(42), seconds: view.getUint32(4) }
  },
}

const PMP_MAP_TCP = 2

export const NAT_PMP: MappingProtocol = {
  encode({ port, publicPort, seconds }) {
    const bytes = new Uint8Array(12)
    const view = viewOf(bytes)
    bytes[1] = PMP_MAP_TCP
    view.setUint16(4, port)
    view.setUint16(6, seconds === 0 ? 0 : publicPort)
    view.setUint32(8, seconds)

    return bytes
  },
  decode(answer, { port }) {
    if (answer.length < 4 || (answer[1] as number) < ANSWER) {
      return undefined
    }

    const view = viewOf(answer)
    if (answer[0] !== 0 || view.getUint16(2) !== 0) {
      return 'refused'
    }

    if (answer.length < 16 || answer[1] !== ANSWER + PMP_MAP_TCP || view.getUint16(8) !== port) {
      return undefined
    }

    return { publicPort: view.getUint16(10), seconds: view.getUint32(12) }
  },
}
