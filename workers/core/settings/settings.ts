// The settings of the core: name, kind, default, range, and what each does. docs/operations.md shows the same table, and a test compares
// the two. Durable Objects read the settings that they need themselves, because they start apart from the Worker.

import { optionalSecret, requiredSecret } from '../../../protocol/core/admission/keys.ts'
import {
  FREE_PASSES_PER_HOUR,
  PROOF_OF_WORK_BITS,
  PROOF_OF_WORK_BITS_MAX,
} from '../../../protocol/core/admission/limits.ts'
import { isNetworkName } from '../../../protocol/core/base/names.ts'
import type { IceServer } from '../../../protocol/core/edge/bootstrap.ts'
import { BUDGET_SCALE } from '../../../protocol/core/edge/budget/limits.ts'
import { SOCKETS_PER_ADDRESS_MAX } from '../../../protocol/core/edge/rate-limit/limits.ts'
import { IN_FLIGHT_MAX } from '../../../protocol/core/edge/rate-limit/load-shedder.ts'
import { isRegion, REGIONS } from '../../../protocol/core/edge/regions.ts'
import {
  isAsn,
  isCountry,
  type NamedEdge,
  parseAllowed,
  parseEdges,
  parseOrigins,
} from '../../../protocol/core/edge/settings/filter-lists.ts'
import {
  type Given,
  integer,
  json,
  memoized,
  oneOf,
  readSettings,
  secret,
  text,
  type ValuesOf,
} from '../../../protocol/core/edge/settings/setting-types.ts'
import { ROOM_SETTINGS } from '../../../protocol/core/room/server/config.ts'
import { PATH_CENTS_MAX } from '../../../protocol/core/webrtc/paths/limits.ts'
import { ACCESS_SETTINGS } from '../access/settings.ts'
import { FEATURES } from '../optional-features.ts'
import {
  parseBase,
  parseCents,
  parseCollector,
  parseHeaders,
  parseNamedIceServers,
  parseShare,
  parseTurnRegions,
  parseTurnUrls,
  TURN_API_BASE,
} from './parsers.ts'

/** One hour, as for a pass, so a banned peer loses them as soon. A relayed connection restarts ICE once an hour. */
const TURN_LIFETIME_MS = 3_600_000
/** Shorter lifetimes would end before a connection is made. */
const TURN_LIFETIME_MIN_MS = 5_000
/** The longest lifetime that Cloudflare allows. */
const TURN_LIFETIME_MAX_MS = 172_800_000

const rate = (description: string, perSecond: number) =>
  integer(description, { default: perSecond, min: 0, max: 1_000_000 })
const allowed = (names: string) =>
  `must be ${names}, with commas between, all of them or none with ! before it`

/** Cloudflare's public server. */
const STUN_URL = 'stun:stun.cloudflare.com:3478'

const NETWORKS = text<readonly string[]>(
  'networks to serve besides `default`, separated by commas. `team-*`: all that begin with `team-`. `*`: all',
  '',
  'must be names of networks, separated by commas, each with an optional * at its end',
  (given) => {
    const patterns = given.match(/[^\s,]+/g) ?? []
    return patterns.every((each) => isNetworkName(each.replace(/\*$/, 'x'))) ? patterns : undefined
  },
)

const CLIENTS = {
  ROOM_REGION: text<string>(
    'where new rooms are created, as a location hint such as `weur`. Empty: near their first member',
    '',
    `must be one of ${REGIONS.join(', ')}`,
    (given) => (given === '' || isRegion(given) ? given : undefined),
  ),
  ICE_SERVERS: json<readonly IceServer[]>(
    'JSON: a list of `{ urls, username?, credential? }`. STUN connects most pairs directly; the others use the relay. `[]`: no server',
    { default: [{ urls: STUN_URL }], shown: `\`${STUN_URL}\`` },
    'must be a list of { urls, username?, credential? }: stun: addresses, or turn: with a username and a credential',
    parseNamedIceServers,
  ),
  PATH_CENTS_MAX: text<number>(
    "links do not choose a path that costs more cents per GB. Below 5: not Cloudflare's TURN. Below 0.1: the relay only while no other path works",
    `${PATH_CENTS_MAX}`,
    'must be a number from 0',
    parseCents,
  ),
  EDGES: json<readonly NamedEdge[]>(
    'JSON: a list of `{ url, region?, weight? }`: other edges that clients can use, in order',
    { default: [], shown: 'none' },
    `must be a list of { url, region?, weight? } with urls like https://edge.example and regions of ${REGIONS.join(', ')}`,
    parseEdges,
  ),
}

const PROTECTION = {
  BUDGET_SCALE,
  // Offices and mobile carriers share an address. A page makes four requests when it loads, and then one a minute.
  RATE_ADDRESS_PER_SECOND: rate(
    'requests from one address in each isolate, with a burst of ten seconds. 0: no limit',
    100,
  ),
  RATE_PEER_PER_SECOND: rate('the same for one peer with a pass', 50),
  RATE_NETWORK_PER_SECOND: rate('the same for one network', 2_000),
  // At the default rate, requests take about a quarter of a core.
  OVERLOAD_REQUESTS_PER_SECOND: rate(
    'requests in an isolate at which it is overloaded. Then each address can send only what a page needs to open. 0: never',
    500,
  ),
  SOCKETS_PER_ADDRESS_MAX,
  RATE_LIMIT_LOCAL: oneOf(
    '`on`: all clients without a known address share one limit. `off`: they have none, for development',
    ['off', 'on'],
    'off',
  ),
  FREE_PASSES_PER_HOUR: integer('passes that one address gets in an hour without a proof of work. 0: none', {
    default: FREE_PASSES_PER_HOUR,
    min: 0,
    max: 1_000_000,
  }),
  PROOF_OF_WORK_BITS: integer('difficulty of the proof of work, in bits', {
    default: PROOF_OF_WORK_BITS,
    min: 0,
    max: PROOF_OF_WORK_BITS_MAX,
  }),
  ORIGINS: text(
    'origins whose pages can use the edge, with commas between. Empty: all',
    '',
    'must be origins like https://app.example, with commas between',
    parseOrigins,
  ),
  EDGE_ORIGINS: text(
    'origins of the edge itself, with commas between. Empty: those that Cloudflare routes to it over HTTPS, and private addresses',
    '',
    'must be origins like https://edge.example, with commas between',
    parseOrigins,
  ),
  COUNTRIES: text(
    'allowed countries, as two letters with commas between. With `!` before each: denied countries. Empty: all',
    '',
    allowed('countries, of two capital letters each'),
    (given) => parseAllowed(given, isCountry),
  ),
  ASNS: text(
    'the same for networks of providers (autonomous systems), as numbers',
    '',
    allowed('numbers of autonomous systems'),
    (given) => parseAllowed(given, isAsn),
  ),
}

const VIEW = {
  NETWORK_VIEW: oneOf(
    'who can see the peers of a network. `admin`: only with `ADMIN_TOKEN`. `open`: everyone',
    ['admin', 'open'],
    'admin',
  ),
}

const MEASURING = {
  IN_FLIGHT_MAX: integer('requests in progress at which an isolate refuses less important ones', {
    default: IN_FLIGHT_MAX,
    min: 1,
    max: 1_000_000,
  }),
  TRACE_SAMPLE: text<number>(
    'share of requests that are traced and logged, from 0 to 1',
    '0',
    'must be a number from 0 to 1',
    parseShare,
  ),
  TRACE_COLLECTOR: text<string>(
    'address for spans, such as `https://collector.example/v1/traces`',
    '',
    'must be an address like https://collector.example/v1/traces, without a name and password',
    parseCollector,
  ),
}

const TURN = {
  TURN_KEY_ID: text<string>('id of a TURN key from Cloudflare', '', 'must be one line of text', (given) =>
    /^.*$/.test(given) ? given : undefined,
  ),
  TURN_API_BASE: text('address of that service', TURN_API_BASE, 'must be an https: address', parseBase),
  TURN_URLS: text(
    'TURN servers of your own, with commas between: `turn:turn.example.org:3478,turns:turn.example.org:443?transport=tcp`',
    '',
    'must be turn: or turns: addresses with commas between',
    parseTurnUrls,
  ),
  TURN_REGIONS: text(
    'where those servers are, with commas between: `turn.example.org=weur`. Peers try near servers first',
    '',
    `must be host=region with commas between, and regions of ${REGIONS.join(', ')}`,
    parseTurnRegions,
  ),
  TURN_LIFETIME_MS: integer('lifetime of TURN credentials, in ms', {
    default: TURN_LIFETIME_MS,
    min: TURN_LIFETIME_MIN_MS,
    max: TURN_LIFETIME_MAX_MS,
  }),
}

const SECRETS = {
  PASS_SECRET: secret(
    'signs passes. At least 32 random bytes in base64url. Without it every request is answered with `misconfigured`',
    (name, given) => {
      requiredSecret(name, given)
      return given
    },
  ),
  PASS_SECRET_PREVIOUS: secret('the previous secret, for the hour after a rotation', optionalText),
  ADMIN_TOKEN: secret(
    'gives access to administration. At least 32 random bytes in base64url. Without it, administration is off',
    optionalText,
  ),
  TRACE_HEADERS: secret(
    'headers for `TRACE_COLLECTOR`, as JSON: `{"Authorization":"Bearer …"}`',
    parseHeaders,
  ),
  TURN_KEY_API_TOKEN: secret('the token of `TURN_KEY_ID`', (_, given) => given),
  TURN_SECRET: secret('the `static-auth-secret` of the servers in `TURN_URLS`', (_, given) => given),
}

/** The settings of the core. Each feature declares its own. */
export const SETTINGS = {
  FEATURES,
  NETWORKS,
  ...ROOM_SETTINGS,
  ...CLIENTS,
  ...PROTECTION,
  ...VIEW,
  ...MEASURING,
  ...TURN,
  ...SECRETS,
  ...ACCESS_SETTINGS,
}

export type GivenSettings = Given<typeof SETTINGS>
export type Settings = ValuesOf<typeof SETTINGS>

const NAMES = Object.keys(SETTINGS) as (keyof GivenSettings)[]

const settingsOf = memoized(NAMES, (given: GivenSettings): Settings => readSettings(SETTINGS, given))
let last: { readonly given: GivenSettings; readonly settings: Settings } | undefined

/**
 * Reads the settings again if one of them has changed. Throws RangeError naming a setting that is invalid. A request calls this many times
 * with the same object, which is compared first: comparing all settings takes 3 µs.
 */
export function settings(given: GivenSettings): Settings {
  if (last?.given !== given) last = { given, settings: settingsOf(given) }
  return last.settings
}

type TurnSettings = Pick<Settings, 'TURN_KEY_ID' | 'TURN_KEY_API_TOKEN' | 'TURN_URLS' | 'TURN_SECRET'>

export const TWO_TURN_SERVICES = 'TURN_KEY_ID and TURN_URLS are both set; one of them makes the credentials'

/**
 * Returns a sentence if settings of TURN contradict each other. A secret alone is no mistake: it is set before the deploy that needs it,
 * and deleted after the deploy that no longer does.
 */
export function turnProblem(settings: TurnSettings): string | undefined {
  const { TURN_KEY_ID: keyId, TURN_KEY_API_TOKEN: token, TURN_URLS: urls, TURN_SECRET: secret } = settings
  if (keyId !== '' && urls.length > 0) return TWO_TURN_SERVICES
  if (keyId !== '' && token === '') return missing('TURN_KEY_ID', 'TURN_KEY_API_TOKEN')
  if (urls.length > 0 && secret === '') return missing('TURN_URLS', 'TURN_SECRET')
  return undefined
}

const missing = (name: string, secret: string) =>
  `${name} is set, and ${secret} is not: \`npx wrangler secret put ${secret}\` sets it`

function optionalText(name: string, given: string): string | undefined {
  return optionalSecret(name, given) && given
}
