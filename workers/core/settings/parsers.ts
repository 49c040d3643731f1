// Parsers for settings with structured values. Each returns undefined if the value is invalid.

import { parseJsonFields } from '../../../protocol/core/base/json.ts'
import { unlessThrown } from '../../../protocol/core/base/unless-thrown.ts'
import { type IceServer, parseIceServers } from '../../../protocol/core/edge/bootstrap.ts'
import { isRegion, type Region } from '../../../protocol/core/edge/regions.ts'

const PORT_MAX = 65_535
/** An IPv6 address in brackets or any other host, and an optional port, which is captured. */
const HOST_AND_PORT = String.raw`(?:\[[0-9a-f:.]+\]|[^\s[\]/?#@:]+)(?::(\d{1,5}))?`
const STUN = new RegExp(`^stuns?:${HOST_AND_PORT}$`, 'i')
const TURN = new RegExp(`^turns?:${HOST_AND_PORT}(?:\\?transport=(?:udp|tcp))?$`, 'i')

export const isStunUrl = (url: string) => matchesWithValidPort(STUN.exec(url))
export const isTurnUrl = (url: string) => matchesWithValidPort(TURN.exec(url))

/** Returns undefined unless every browser accepts the list of servers. */
export function parseIceServersSetting(value: unknown): readonly IceServer[] | undefined {
  const servers = parseIceServers(value)
  return servers?.every(isValidIceServer) ? servers : undefined
}

/**
 * Browsers refuse TURN servers without a user name and a password. Unknown fields are invalid, too,
 * because they are probably mistakes.
 */
function isValidIceServer({ urls, username, credential, ...unknownFields }: IceServer): boolean {
  const hasCredentials = Boolean(username && credential)
  const isValid = (url: string) => isStunUrl(url) || (hasCredentials && isTurnUrl(url))

  return [urls].flat().every(isValid) && Object.keys(unknownFields).length === 0
}

function matchesWithValidPort(match: RegExpExecArray | null): boolean {
  if (match === null) {
    return false
  }

  const [, port] = match
  return port === undefined || (Number(port) >= 1 && Number(port) <= PORT_MAX)
}

/**
 * Parses the address to which traces are sent. It must be empty, or an HTTP URL without
 * credentials, because those belong in the headers.
 */
export function parseCollector(text: string): string | undefined {
  if (text === '') {
    return text
  }

  const { protocol = '', username, password } = URL.parse(text) ?? {}
  const isHttp = protocol === 'http:' || protocol === 'https:'
  const hasCredentials = Boolean(username || password)

  return isHttp && !hasCredentials ? text : undefined
}

export function parseShare(text: string): number | undefined {
  const share = Number(text)
  return share >= 0 && share <= 1 ? share : undefined
}

export function parseCents(text: string): number | undefined {
  return /^\d{1,9}(\.\d+)?$/.test(text) ? Number(text) : undefined
}

/** Unlike the other parsers, this one throws, with an error that does not quote the secret. */
export function parseHeaders(name: string, text: string): Readonly<Record<string, string>> {
  if (text === '') {
    return {}
  }

  const headers = parseJsonFields(text) as Record<string, string> | undefined
  const hasOnlyStrings =
    headers !== undefined && Object.values(headers).every((value) => typeof value === 'string')
  // The `Headers` constructor throws if a name or a value is not valid in HTTP.
  if (hasOnlyStrings && unlessThrown(() => new Headers(headers))) {
    return headers
  }

  throw new RangeError(`${name} must be JSON: an object of header names and their values`)
}

/** Parses a list such as `a.example=weur,b.example=apac`. */
export function parseTurnRegions(text: string): ReadonlyMap<string, Region> | undefined {
  const regions = new Map<string, Region>()
  const entries = text === '' ? [] : text.split(',')

  for (const entry of entries) {
    const [, host, region = ''] = /^\s*([^\s=]+)=(\w+)\s*$/.exec(entry) ?? []
    if (host === undefined || !isRegion(region)) {
      return undefined
    }

    regions.set(host.toLowerCase(), region)
  }

  return regions
}

export function parseTurnUrls(text: string): readonly string[] | undefined {
  if (text === '') {
    return []
  }

  const urls = text.split(',').map((url) => url.trim())
  return urls.every(isTurnUrl) ? urls : undefined
}
