// Parses and applies lists that allow or deny ranges of IPv4 and IPv6 addresses, such as the
// ADDRESSES setting.

import { type Allowed, parseAllowed } from './filter-lists.ts'

interface Range {
  /** The number of low bits that vary within the range. */
  readonly freeBits: bigint
  readonly prefix: bigint
}

export interface AddressList {
  readonly kind: Allowed['kind']
  readonly ranges: readonly Range[]
}

/** IPv4 addresses are mapped into the IPv6 range ::ffff:0:0/96. */
const IPV4_BASE = 0xffff_0000_0000n

/** Returns undefined if a range is invalid, or if allowed and denied ranges are mixed. */
export function parseAddressList(text: string): AddressList | undefined {
  const list = parseAllowed(text, (name) => parseRange(name) !== undefined)
  return (
    list && { kind: list.kind, ranges: [...list.names].flatMap((name) => parseRange(name) ?? []) }
  )
}

/** Unknown addresses fail an allow-list and pass a deny-list. */
export function isAddressAllowed({ kind, ranges }: AddressList, text: string | undefined): boolean {
  if (kind === 'any') {
    return true
  }

  const address = parseAddress(text ?? '')
  const isListed =
    address !== undefined && ranges.some(({ freeBits, prefix }) => address >> freeBits === prefix)
  return isListed === (kind === 'only')
}

function parseRange(text: string): Range | undefined {
  const [, first = '', length] = /^([^/]+)(?:\/(\d{1,3}))?$/.exec(text) ?? []
  const address = parseAddress(first)
  const bits = first.includes(':') ? 128 : 32
  const freeBits = BigInt(bits - Number(length ?? bits))

  return address === undefined || freeBits < 0n
    ? undefined
    : { freeBits, prefix: address >> freeBits }
}

export function parseAddress(text: string): bigint | undefined {
  const dotted = /^(?:::ffff:)?((?:(?:0|[1-9]\d{0,2})\.){3}(?:0|[1-9]\d{0,2}))$/i.exec(text)?.[1]
  if (dotted === undefined) {
    return parseIpv6(text)
  }

  const bytes = dotted.split('.').map(BigInt)
  if (bytes.some((byte) => byte > 255n)) {
    return undefined
  }

  return IPV4_BASE + bytes.reduce((sum, byte) => (sum << 8n) + byte)
}

function parseIpv6(text: string): bigint | undefined {
  const [left = [], right, ...more] = text
    .split('::')
    .map((half) => (half === '' ? [] : half.split(':')))
  const zeros = right === undefined ? 0 : Math.max(1, 8 - left.length - right.length)
  const groups = [...left, ...Array<string>(zeros).fill('0'), ...(right ?? [])]
  const isValid =
    more.length === 0 && groups.length === 8 && groups.every((each) => /^[\da-f]{1,4}$/i.test(each))

  return isValid ? BigInt(`0x${groups.map((group) => group.padStart(4, '0')).join('')}`) : undefined
}
