// Parses and applies the settings that allow or deny countries, autonomous systems, origins and
// ranges of IP addresses.

/**
 * An allow-list (`only`), a deny-list whose entries start with `!` (`except`), or an empty list
 * that allows everything (`any`).
 */
export interface FilterList {
  readonly kind: 'any' | 'only' | 'except'
  readonly names: ReadonlySet<string>
}

/**
 * Parses `DE,FR` or `!DE,!FR`. Returns undefined if the two forms are mixed or a name is invalid.
 */
export function parseFilterList(
  text: string,
  isName: (name: string) => boolean,
): FilterList | undefined {
  const words = splitAtCommas(text)
  const denied = words.filter((word) => word.startsWith('!'))
  const isMixed = denied.length > 0 && denied.length < words.length
  if (isMixed) {
    return undefined
  }

  const names = words.map((word) => word.replace(/^!/, ''))
  if (!names.every(isName)) {
    return undefined
  }

  if (words.length === 0) {
    return { kind: 'any', names: new Set() }
  }

  return { kind: denied.length > 0 ? 'except' : 'only', names: new Set(names) }
}

/**
 * Checks a name against a list. If the name is unknown, an allow-list rejects it and a deny-list
 * accepts it.
 */
export function isAllowed({ kind, names }: FilterList, name: string | undefined): boolean {
  if (kind === 'any') {
    return true
  }

  const isNamed = name !== undefined && names.has(name)
  return kind === 'only' ? isNamed : !isNamed
}

export const isCountry = (name: string) => /^[A-Z][A-Z0-9]$/.test(name)
export const isAsn = (name: string) => /^[1-9]\d{0,9}$/.test(name)

/**
 * Accepts an origin in the form that browsers send: a scheme and a host, plus a port unless it is
 * the default.
 */
export function isOrigin(text: string): boolean {
  const form = /^(https?):\/\/(?:[a-z0-9_-]+(?:\.[a-z0-9_-]+)*|\[[0-9a-f:]+\])(?::([1-9]\d{0,4}))?$/
  const [, scheme, port] = form.exec(text) ?? []
  if (port === undefined) {
    return scheme !== undefined
  }

  const defaultPort = scheme === 'https' ? '443' : '80'
  return Number(port) <= 65_535 && port !== defaultPort
}

/** Parses a comma-separated list of origins. Returns undefined if any entry is invalid. */
export function parseOrigins(text: string): ReadonlySet<string> | undefined {
  const origins = splitAtCommas(text)
  return origins.every(isOrigin) ? new Set(origins) : undefined
}

function splitAtCommas(text: string): readonly string[] {
  return text
    .split(',')
    .map((word) => word.trim())
    .filter((word) => word !== '')
}

// ---- IP addresses -------------------------------------------------------------------------------

interface Range {
  /** The number of low bits that vary within the range. */
  readonly freeBits: bigint
  readonly prefix: bigint
}

export interface AddressList {
  readonly kind: FilterList['kind']
  readonly ranges: readonly Range[]
}

/** IPv4 addresses are mapped into the IPv6 range ::ffff:0:0/96. */
const IPV4_BASE = 0xffff_0000_0000n
const IPV4 = /^(?:::ffff:)?((?:(?:0|[1-9]\d{0,2})\.){3}(?:0|[1-9]\d{0,2}))$/i
const IPV6_GROUP = /^[\da-f]{1,4}$/i
const IPV6_GROUPS = 8
const RANGE = /^([^/]+)(?:\/(\d{1,3}))?$/

/** Returns undefined if a range is invalid, or if allowed and denied ranges are mixed. */
export function parseAddressList(text: string): AddressList | undefined {
  const list = parseFilterList(text, (name) => parseRange(name) !== undefined)
  if (list === undefined) {
    return undefined
  }

  const ranges = [...list.names].flatMap((name) => parseRange(name) ?? [])
  return { kind: list.kind, ranges }
}

/** Unknown addresses fail an allow-list and pass a deny-list. */
export function isAddressAllowed({ kind, ranges }: AddressList, text: string | undefined): boolean {
  if (kind === 'any') {
    return true
  }

  const address = parseIpAddress(text ?? '')
  const isListed = address !== undefined && ranges.some((range) => isInRange(address, range))
  return kind === 'only' ? isListed : !isListed
}

function isInRange(address: bigint, { freeBits, prefix }: Range): boolean {
  const addressPrefix = address >> freeBits
  return addressPrefix === prefix
}

/** Parses a range such as `10.0.0.0/8`. A single address is a range too. */
function parseRange(text: string): Range | undefined {
  const [, addressText = '', prefixLength] = RANGE.exec(text) ?? []
  const address = parseIpAddress(addressText)

  const addressBits = addressText.includes(':') ? 128 : 32
  const freeBits = BigInt(addressBits - Number(prefixLength ?? addressBits))
  if (address === undefined || freeBits < 0n) {
    return undefined
  }

  return { freeBits, prefix: address >> freeBits }
}

/** Returns an IPv4 or IPv6 address as a 128-bit number, or undefined if the text is neither. */
export function parseIpAddress(text: string): bigint | undefined {
  const dotted = IPV4.exec(text)?.[1]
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
  const hasSeveralGaps = text.split('::').length > 2
  if (hasSeveralGaps) {
    return undefined
  }

  const groups = expandIpv6(text)
  if (groups.length !== IPV6_GROUPS || !groups.every((group) => IPV6_GROUP.test(group))) {
    return undefined
  }

  const hex = groups.map((group) => group.padStart(4, '0')).join('')
  return BigInt(`0x${hex}`)
}

/**
 * Splits an IPv6 address into its groups, and writes out the zeros that `::` stands for. It does
 * not check that the address is valid.
 */
export function expandIpv6(text: string): string[] {
  const toGroups = (part: string) => (part === '' ? [] : part.split(':'))

  const [before = '', after] = text.split('::')
  if (after === undefined) {
    return toGroups(before)
  }

  // `::` stands for at least one group.
  const leading = toGroups(before)
  const trailing = toGroups(after)
  const omitted = Math.max(1, IPV6_GROUPS - leading.length - trailing.length)

  return [...leading, ...Array<string>(omitted).fill('0'), ...trailing]
}
