// The core's settings, with their defaults, ranges and descriptions, from which
// docs/reference/settings.md is generated. Durable Objects read the settings that they need
// themselves, because they start independently of the Worker.

import { DEFAULT_AUDIENCE, TOKEN_SECRET_LENGTH_MIN } from '../../protocol/core/access/access.ts'
import { ACCESS_LEASE_MS as accessLeaseSetting } from '../../protocol/core/access/lease.ts'
import { optionalSecret } from '../../protocol/core/admission/keys.ts'
import {
  FREE_PASSES_PER_HOUR as DEFAULT_FREE_PASSES_PER_HOUR,
  PROOF_OF_WORK_BITS as DEFAULT_PROOF_OF_WORK_BITS,
  PROOF_OF_WORK_BITS_MAX,
} from '../../protocol/core/admission/limits.ts'
import { parseJsonFields, unlessThrown } from '../../protocol/core/base/formats/parsing.ts'
import { isNetworkName } from '../../protocol/core/base/names.ts'
import { ALLOWANCE_SCALE } from '../../protocol/core/edge/allowance/limits.ts'
import { type IceServer, parseIceServers } from '../../protocol/core/edge/bootstrap.ts'
import { SOCKETS_PER_ADDRESS_SETTING } from '../../protocol/core/edge/rate-limit/limits.ts'
import { isRegion, REGIONS, type Region } from '../../protocol/core/edge/regions.ts'
import { type NamedEdge, parseEdges } from '../../protocol/core/edge/settings/edge-list.ts'
import {
  isAsn,
  isCountry,
  parseFilterList,
  parseOrigins,
} from '../../protocol/core/edge/settings/filter-lists.ts'
import {
  integer,
  json,
  memoized,
  oneOf,
  type RawValuesOf,
  readSettings,
  secret,
  text,
  type ValuesOf,
} from '../../protocol/core/edge/settings/setting-types.ts'
import { PATH_CENTS_MAX as DEFAULT_PATH_CENTS_MAX } from '../../protocol/core/webrtc/paths/limits.ts'
import { ROOM_SETTINGS } from '../../protocol/rooms/server/config.ts'
import { FEATURES as featuresSetting } from './optional-features.ts'

/** The settings that restrict an edge to users who have a token. */
const ACCESS_SETTINGS = {
  TOKEN_JWKS_URL: text<string>(
    'URL of the public keys for ES256 and EdDSA tokens. Like `TOKEN_SECRET`, setting it makes the edge require tokens',
    {
      default: '',
      requirement: 'must be an https: address',
      parse: (raw) => (raw === '' || isTrustworthy(raw) ? raw : undefined),
    },
  ),
  TOKEN_AUDIENCE: text<string>(
    'The `aud` claim that tokens verified with `TOKEN_JWKS_URL` must have',
    {
      default: DEFAULT_AUDIENCE,
      requirement: 'must be a name or an address, without spaces',
      parse: (raw) => (/^\S+$/.test(raw) ? raw : undefined),
    },
  ),
  ACCESS_LEASE_MS: accessLeaseSetting,
  TOKEN_SECRET: secret(
    'Key with which your server signs access tokens. Setting it closes the edge to users without a token',
    requireStrongSecret,
  ),
}

/** Throws its own error, because the usual message for an invalid setting quotes the value. */
function requireStrongSecret(name: string, raw: string): string {
  if (raw !== '' && raw.length < TOKEN_SECRET_LENGTH_MIN) {
    throw new RangeError(`${name} must have at least ${TOKEN_SECRET_LENGTH_MIN} characters`)
  }

  return raw
}

/**
 * Keys fetched over plain HTTP could be replaced in transit, so plain HTTP is allowed only for
 * localhost.
 */
function isTrustworthy(address: string): boolean {
  const { protocol, hostname } = URL.parse(address) ?? {}
  const isLocal = hostname === 'localhost' || hostname === '127.0.0.1'

  return protocol === 'https:' || (protocol === 'http:' && isLocal)
}

function rateSetting(description: string, perSecond: number) {
  return integer(description, { default: perSecond, min: 0, max: 1_000_000 })
}

function allowListRule(names: string): string {
  return `must be ${names}, separated by commas, with ! before either all of them or none`
}

/**
 * Two of Cloudflare's addresses that answer STUN without credentials. A client needs two to detect
 * its type of NAT (docs/decisions/0007-paths.md).
 */
const STUN_URLS = ['stun:stun.cloudflare.com:3478', 'stun:turn.cloudflare.com:3478']

const networksSetting = text<readonly string[]>(
  'Networks that an open edge serves in addition to `default`, separated by commas. `team-*` matches a prefix, and `*` allows any name. A closed edge serves [any network that a token names](guides/customers.md)',
  {
    default: '',
    requirement:
      'must be names of networks, separated by commas, each with an optional * at its end',
    parse: (raw) => {
      const patterns = raw.match(/[^\s,]+/g) ?? []
      // A pattern is valid if a name that it matches is.
      const isValid = (pattern: string) => isNetworkName(pattern.replace(/\*$/, 'x'))
      return patterns.every(isValid) ? patterns : undefined
    },
  },
)

/** The settings of the core. Each feature declares its own. */
export const SETTINGS = {
  FEATURES: featuresSetting,
  NETWORKS: networksSetting,
  ...ROOM_SETTINGS,

  // What clients connect to.
  REGION: text<string>(
    "Region in which rooms and the edge's services are created, as a location hint such as `weur`. Set it before the first request, because they never move. By default, each is created near its first caller",
    {
      default: '',
      requirement: `must be one of ${REGIONS.join(', ')}`,
      parse: (raw) => (raw === '' || isRegion(raw) ? raw : undefined),
    },
  ),
  ICE_SERVERS: json<readonly IceServer[]>(
    'STUN and TURN servers, as a JSON list of `{ urls, username?, credential? }`. STUN connects most peers directly, and the rest use the relay. Detecting the NAT type takes two STUN servers. Set `[]` for none',
    {
      default: [{ urls: STUN_URLS }],
      shown: STUN_URLS.map((url) => `\`${url}\``).join(', '),
      requirement:
        'must be a list of { urls, username?, credential? }: stun: addresses, or turn: with a username and a credential',
      parse: parseIceServersSetting,
    },
  ),
  PATH_CENTS_MAX: text<number>(
    "Highest cost of a path that links will choose, in cents per GB. The default keeps Cloudflare's TURN for calls, and 5 lets messages and files use it too. Values below 0.1 use the relay only when nothing else works",
    {
      default: `${DEFAULT_PATH_CENTS_MAX}`,
      requirement: 'must be a number from 0',
      parse: parseCents,
    },
  ),
  EDGES: json<readonly NamedEdge[]>(
    'Other edges that clients can fail over to, as a JSON list of `{ url, region?, weight? }`',
    {
      default: [],
      shown: 'none',
      requirement: `must be a list of { url, region?, weight? } with urls like https://edge.example and regions of ${REGIONS.join(', ')}`,
      parse: parseEdges,
    },
  ),

  // Protection against abuse.
  ALLOWANCE_SCALE,
  // Many users in an office or on a mobile network can share one address. A page makes four
  // requests when it loads, and then one a minute.
  RATE_ADDRESS_PER_SECOND: rateSetting(
    'Rate limit per IP address and isolate, with a burst of ten seconds. 0 disables it',
    100,
  ),
  // At the default rate, handling the requests uses about a quarter of a CPU core.
  OVERLOAD_REQUESTS_PER_SECOND: rateSetting(
    'Request rate above which an isolate limits each address to the requests that a page load needs. 0 disables this',
    500,
  ),
  SOCKETS_PER_ADDRESS_MAX: SOCKETS_PER_ADDRESS_SETTING,
  FREE_PASSES_PER_HOUR: integer('Passes that one address can get per hour without proof of work', {
    default: DEFAULT_FREE_PASSES_PER_HOUR,
    min: 0,
    max: 1_000_000,
  }),
  PROOF_OF_WORK_BITS: integer('Difficulty of the proof of work, in bits', {
    default: DEFAULT_PROOF_OF_WORK_BITS,
    min: 0,
    max: PROOF_OF_WORK_BITS_MAX,
  }),
  ORIGINS: text(
    'Origins of the pages that may use the edge, separated by commas. By default, any page may',
    {
      default: '',
      requirement: 'must be origins like https://app.example, separated by commas',
      parse: parseOrigins,
    },
  ),
  EDGE_ORIGINS: text(
    'Origins at which the edge itself is served, separated by commas. By default, any that Cloudflare routes to it over HTTPS, and private addresses',
    {
      default: '',
      requirement: 'must be origins like https://edge.example, separated by commas',
      parse: parseOrigins,
    },
  ),
  COUNTRIES: text(
    'Countries to allow, as two-letter codes separated by commas. Prefix each with `!` to deny them instead',
    {
      default: '',
      requirement: allowListRule('countries, of two capital letters each'),
      parse: (raw) => parseFilterList(raw, isCountry),
    },
  ),
  ASNS: text(
    'Autonomous system numbers to allow, separated by commas. Prefix each with `!` to deny them instead',
    {
      default: '',
      requirement: allowListRule('numbers of autonomous systems'),
      parse: (raw) => parseFilterList(raw, isAsn),
    },
  ),

  // Monitoring.
  NETWORK_VIEW: oneOf(
    'Who can see the peers and metrics of a network: only holders of `ADMIN_TOKEN` (`admin`), or everyone (`open`). User ids always need the token',
    { words: ['admin', 'open'], default: 'admin' },
  ),
  TRACE_SAMPLE: text<number>(
    'Fraction of requests that are traced and logged, and of messages in rooms that are traced, from 0 to 1',
    { default: '0', requirement: 'must be a number from 0 to 1', parse: parseShare },
  ),
  TRACE_COLLECTOR: text<string>(
    'OTLP endpoint that receives spans, such as `https://collector.example/v1/traces`',
    {
      default: '',
      requirement:
        'must be an address like https://collector.example/v1/traces, without a name and password',
      parse: parseCollector,
    },
  ),

  // TURN.
  TURN_KEY_ID: text<string>('Id of a key for the Cloudflare TURN service', {
    default: '',
    requirement: 'must be one line of text',
    parse: (raw) => (/^.*$/.test(raw) ? raw : undefined),
  }),
  TURN_URLS: text(
    'Your own TURN servers, separated by commas, such as `turn:turn.example.org:3478,turns:turn.example.org:443?transport=tcp`',
    {
      default: '',
      requirement: 'must be turn: or turns: URLs, separated by commas',
      parse: parseTurnUrls,
    },
  ),
  TURN_REGIONS: text(
    'Regions of the servers in `TURN_URLS`, separated by commas, such as `turn.example.org=weur`. Peers try nearby servers first',
    {
      default: '',
      requirement: `must be host=region pairs separated by commas, where each region is one of ${REGIONS.join(', ')}`,
      parse: parseTurnRegions,
    },
  ),

  // Secrets.
  PASS_SECRET: secret(
    'Key that signs passes: at least 32 random characters. Without it, the edge [generates and stores one](operations.md#secrets)',
    parseOptionalSecret,
  ),
  PASS_SECRET_PREVIOUS: secret(
    'The previous `PASS_SECRET`. Keep it for an hour and ten minutes after a rotation, so that existing passes stay valid',
    parseOptionalSecret,
  ),
  ADMIN_TOKEN: secret(
    'Token for the admin routes: at least 32 random ASCII characters. Without it, those routes are disabled',
    parseBearerToken,
  ),
  TRACE_HEADERS: secret(
    'Headers to send to `TRACE_COLLECTOR`, as JSON, such as `{"Authorization":"Bearer …"}`',
    parseHeaders,
  ),
  TURN_KEY_API_TOKEN: secret('API token that belongs to `TURN_KEY_ID`', (_, raw) => raw),
  TURN_SECRET: secret('The `static-auth-secret` of the servers in `TURN_URLS`', (_, raw) => raw),
  ...ACCESS_SETTINGS,
}

export type RawCoreSettings = RawValuesOf<typeof SETTINGS>
export type Settings = ValuesOf<typeof SETTINGS>

const NAMES = Object.keys(SETTINGS) as (keyof RawCoreSettings)[]

/** Compares the value of every setting with last time, and parses them only if one has changed. */
const parseIfChanged = memoized(
  NAMES,
  (raw: RawCoreSettings): Settings => readSettings(SETTINGS, raw),
)
let lastParsed: { readonly raw: RawCoreSettings; readonly settings: Settings } | undefined

/**
 * Returns the parsed settings, and throws a RangeError that names any invalid one. A request calls
 * this many times with the same environment, and even `parseIfChanged` takes 3 µs. We therefore
 * skip it if `raw` is the same object as last time.
 */
export function settings(raw: RawCoreSettings): Settings {
  if (lastParsed?.raw !== raw) {
    lastParsed = { raw, settings: parseIfChanged(raw) }
  }

  return lastParsed.settings
}

/**
 * Returns undefined if a setting is invalid. This is for code that also runs before the request is
 * refused as `misconfigured`.
 */
export function settingsIfValid(env: RawCoreSettings): Settings | undefined {
  try {
    return settings(env)
  } catch (error) {
    if (error instanceof RangeError) {
      return undefined
    }

    throw error
  }
}

type TurnSettings = Pick<
  Settings,
  'TURN_KEY_ID' | 'TURN_KEY_API_TOKEN' | 'TURN_URLS' | 'TURN_SECRET'
>

export const TWO_TURN_SERVICES =
  'TURN_KEY_ID and TURN_URLS are both set, but only one TURN provider can be used'

/**
 * Returns an error message if the TURN settings contradict each other. An unused secret is not an
 * error, because operators set a secret before they enable its provider, and delete it only after
 * they have disabled that provider.
 */
export function turnProblem(settings: TurnSettings): string | undefined {
  const usesCloudflare = settings.TURN_KEY_ID !== ''
  const usesOwnServers = settings.TURN_URLS.length > 0

  if (usesCloudflare && usesOwnServers) {
    return TWO_TURN_SERVICES
  }

  if (usesCloudflare && settings.TURN_KEY_API_TOKEN === '') {
    return describeMissingSecret('TURN_KEY_ID', 'TURN_KEY_API_TOKEN')
  }

  if (usesOwnServers && settings.TURN_SECRET === '') {
    return describeMissingSecret('TURN_URLS', 'TURN_SECRET')
  }

  return undefined
}

function describeMissingSecret(name: string, secret: string): string {
  return `${name} is set, and ${secret} is not: \`npx wrangler secret put ${secret}\` sets it`
}

/** HTTP headers carry only ASCII reliably, and lose the spaces at either end of a value. */
function parseBearerToken(name: string, raw: string): string | undefined {
  if (/[^ -~]/.test(raw) || raw !== raw.trim()) {
    throw new RangeError(`${name} must be printable ASCII, without spaces at either end`)
  }

  return parseOptionalSecret(name, raw)
}

/** Checks a secret's strength, and returns its text. Returns undefined if it is not set. */
function parseOptionalSecret(name: string, raw: string): string | undefined {
  const isSet = optionalSecret(name, raw) !== undefined // Throws if the secret is too weak.
  return isSet ? raw : undefined
}

// ---- parsers of structured values ---------------------------------------------------------------

// Each returns undefined if the value is invalid.

const PORT_MAX = 65_535
/** An IPv6 address in brackets or any other host, and an optional port, which is captured. */
const HOST_AND_PORT = String.raw`(?:\[[0-9a-f:.]+\]|[^\s[\]/?#@:]+)(?::(\d{1,5}))?`
const STUN = new RegExp(`^stuns?:${HOST_AND_PORT}$`, 'i')
const TURN = new RegExp(`^turns?:${HOST_AND_PORT}(?:\\?transport=(?:udp|tcp))?$`, 'i')

export const isStunUrl = (url: string) => matchesWithValidPort(STUN.exec(url))
export const isTurnUrl = (url: string) => matchesWithValidPort(TURN.exec(url))

/** Returns undefined unless every browser accepts the list of servers. */
function parseIceServersSetting(value: unknown): readonly IceServer[] | undefined {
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
function parseCollector(text: string): string | undefined {
  if (text === '') {
    return text
  }

  const { protocol = '', username, password } = URL.parse(text) ?? {}
  const isHttp = protocol === 'http:' || protocol === 'https:'
  const hasCredentials = Boolean(username || password)

  return isHttp && !hasCredentials ? text : undefined
}

function parseShare(text: string): number | undefined {
  const share = Number(text)
  return share >= 0 && share <= 1 ? share : undefined
}

function parseCents(text: string): number | undefined {
  return /^\d{1,9}(\.\d+)?$/.test(text) ? Number(text) : undefined
}

/** Unlike the other parsers, this one throws, with an error that does not quote the secret. */
function parseHeaders(name: string, text: string): Readonly<Record<string, string>> {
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
function parseTurnRegions(text: string): ReadonlyMap<string, Region> | undefined {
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

function parseTurnUrls(text: string): readonly string[] | undefined {
  if (text === '') {
    return []
  }

  const urls = text.split(',').map((url) => url.trim())
  return urls.every(isTurnUrl) ? urls : undefined
}
