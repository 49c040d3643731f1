// `npx waypost doctor` diagnoses why peers cannot connect from this machine.

import { getFeatureHost } from '../client/core/host/feature-registry.ts'
import { observeNat, stunServers } from '../client/core/webrtc/node-stun.ts'
import { connect, type WaypostError } from '../client/index.ts'
import type { NatType } from '../protocol/core/webrtc/paths/nat.ts'
import { edgeUrl, isLocal, quotaFailure, readJson, tokenFor } from './admin-api.ts'
import { CommandError } from './command-error.ts'
import { type Credentials, tryTurn } from './turn.ts'
import { OPEN_TURN_RISK } from './turn-risk.ts'

/**
 * A client's signatures include a timestamp, and the edge refuses them if that differs from its own
 * clock by more than this.
 */
const CLOCK_TOLERANCE_S = 60
const TIMEOUT_MS = 10_000

export interface TurnAnswer {
  readonly iceServers?: readonly (Credentials & { readonly urls: string | readonly string[] })[]
  readonly error?: { readonly message: string }
}

interface Bootstrap {
  readonly version: { readonly software: string }
  readonly iceServers: readonly { readonly urls: string | readonly string[] }[]
  readonly access: string
  readonly relays: readonly { readonly url: string }[]
}

/** Where the doctor's two clients meet. A token may allow only some networks and rooms. */
export interface Venue {
  readonly network?: string
  readonly room?: string
}

export const NEEDS_TOKEN =
  "Put a user's token into WAYPOST_TOKEN, or the edge's secret into TOKEN_SECRET"

/** Throws a CommandError for the first problem that would prevent peers from connecting. */
export async function doctor(url: string, venue: Venue = {}): Promise<void> {
  const base = await findEdge(edgeUrl(url, 'npx waypost doctor https://my-app.example/edge'))
  const { bootstrap, roundTripMs, clockOffMs } = await fetchBootstrap(base)
  say('Edge', `answers in ${roundTripMs} ms, version ${bootstrap.version.software}`)
  say('Clock', clockState(clockOffMs))
  await checkQuota(base)

  const meeting = await meet(base, bootstrap.access, venue)
  const turn = meeting && (await checkTurn(meeting.turn))
  if (meeting === undefined || turn === undefined) {
    say('Socket', 'reaches the edge, which is closed and asks for a token')
  } else {
    say('Message', `arrived in ${meeting.messageMs} ms, from one client here to another`)
    say('TURN', turn.text)

    if (bootstrap.access === 'open' && usesCloudflareTurn(meeting.turn)) {
      say('Cost', `is a risk. While the edge is open, ${OPEN_TURN_RISK}`)
    }
  }

  say('NAT', await natState(bootstrap.iceServers))
  const verdict = meeting
    ? `Peers can connect from here${turn?.works === false ? ', but without TURN, calls between strict networks will fail' : ''}.`
    : `The edge is reachable from here, but messages and TURN were not tested.\n${NEEDS_TOKEN}, and run this again.`
  const next = isLocal(base) ? '' : `\nOn another device, open ${new URL('#doctor', base)}`
  process.stdout.write(`\n${verdict}${next}\n`)
}

function usesCloudflareTurn({ iceServers = [] }: TurnAnswer): boolean {
  const urls = iceServers.flatMap(({ urls }) => urls)
  return urls.some((url) => /^turns?:turn\.cloudflare\.com\b/.test(url))
}

/** An application's edge is at /edge, so we look there too if the URL names only an origin. */
async function findEdge(url: URL): Promise<URL> {
  if (url.pathname !== '/') {
    return url
  }

  const mounted = new URL('edge/', url)
  return (await fetchHealth(url))?.status === undefined && (await fetchHealth(mounted))?.status
    ? mounted
    : url
}

const NATS: Readonly<Record<NatType, string>> = {
  open: 'is absent. Peers connect directly',
  cone: 'lets peers through. They connect directly',
  unknown:
    'could not be identified, because fewer than two STUN servers answered. Most types allow direct connections',
  symmetric: 'is symmetric. Links to peers behind a strict NAT go through the relay, or TURN',
  'udp-blocked': 'or firewall blocks UDP. Links to other networks go through the relay',
}

function clockState(offMs: number): string {
  const seconds = Math.round(Math.abs(offMs) / 1_000)
  return seconds < CLOCK_TOLERANCE_S
    ? 'agrees with the edge'
    : `is ${seconds} s off. Let the system set it`
}

async function natState(iceServers: Bootstrap['iceServers']): Promise<string> {
  const urls = iceServers.flatMap(({ urls }) => urls).filter((url) => url.startsWith('stun'))
  if (urls.length === 0) {
    return 'is unknown. The edge names no STUN server in ICE_SERVERS'
  }

  return NATS[(await observeNat(urls)).nat]
}

function say(what: string, text: string): void {
  process.stdout.write(`  ${what.padEnd(8)} ${text}.\n`)
}

/** Resolves to undefined if /health does not respond with JSON. */
export function fetchHealth(base: URL | string) {
  return fetch(new URL('health', base), { signal: AbortSignal.timeout(TIMEOUT_MS) })
    .then(
      (response) =>
        response.json() as Promise<Partial<Record<'status' | 'reason' | 'warning', string>>>,
    )
    .catch(() => undefined)
}

async function checkQuota(base: URL): Promise<void> {
  const health = await fetchHealth(base)
  if (health?.status === 'quota') {
    throw quotaFailure(health.reason)
  }

  if (health?.reason === 'the disk is full') {
    throw new CommandError(
      "The edge's disk is full.",
      'Free some space on its server. It needs no restart.',
    )
  }

  if (health?.warning !== undefined) {
    say('Budget', `is reduced: ${health.warning}`)
  }
}

export async function fetchBootstrap(base: URL) {
  const startedAtMs = Date.now()
  const response = await fetch(new URL('v1/bootstrap', base), {
    signal: AbortSignal.timeout(TIMEOUT_MS),
  }).catch((error: Error) => {
    throw unreachable(base, error)
  })

  const roundTripMs = Date.now() - startedAtMs
  const body = (await readJson(response)) as
    | (Bootstrap & { readonly error?: { readonly message: string } })
    | undefined
  if (body?.error !== undefined) {
    throw new CommandError(
      `The edge refuses: ${body.error.message}.`,
      'Its operator can change its settings.',
    )
  }

  if (body?.version === undefined) {
    throw new CommandError(
      `${base.origin}${base.pathname} is not a Waypost edge.`,
      base.pathname === '/'
        ? `In an app of \`npx waypost init\` it is at ${base.origin}/edge.`
        : 'Check its address.',
    )
  }

  const date = Date.parse(response.headers.get('Date') ?? '')
  return { bootstrap: body, roundTripMs, clockOffMs: Number.isNaN(date) ? 0 : startedAtMs - date }
}

function unreachable(base: URL, error: Error): CommandError {
  const { origin, hostname } = base
  const { code } = (error.cause ?? {}) as { readonly code?: string }
  if (code === 'ENOTFOUND') {
    return new CommandError(`There is no host ${hostname}.`, 'Check the address for typing errors.')
  }

  return new CommandError(
    `No answer from ${origin}${code === undefined ? '' : ` (${code})`}.`,
    isLocal(base)
      ? 'Is the edge running? Start one with `npx waypost dev`.'
      : 'Do other sites load? A firewall or VPN may block this one.',
  )
}

/**
 * Connects two clients, sends a message between them, and fetches TURN credentials with one
 * client's pass. Resolves to undefined if the edge is closed and we have no token.
 */
export async function meet(
  base: URL,
  access: string,
  { network = 'default', room: name = crypto.randomUUID() }: Venue,
) {
  const options = {
    network,
    relayOnly: true,
    joinTimeoutMs: TIMEOUT_MS,
    ...tokenFor(base, network),
  }

  try {
    await using alice = await connect(base.href, options)
    await using bob = await connect(base.href, options)

    // Alice joins last, so that her list of peers contains Bob.
    await bob.join(name)
    const room = await alice.join(name)
    const startedAtMs = performance.now()
    await room.channel('hello').send('hello', { to: bob.id, timeoutMs: TIMEOUT_MS })

    const messageMs = Math.round(performance.now() - startedAtMs)
    const response = await getFeatureHost(alice, 'doctor').edge.fetch('v1/turn', { withPass: true })
    return { messageMs, turn: (await response.json()) as TurnAnswer }
  } catch (error) {
    const { code, message, hint } = error as WaypostError
    if (code === 'quota') {
      throw quotaFailure(message)
    }

    if (code === 'not-allowed' && access !== 'open') {
      if (options.token === undefined) {
        return undefined
      }

      throw new CommandError(
        `The edge is reachable, but refuses the token: ${message}.`,
        'Check the token or the secret. If the token allows only some networks or rooms, pass --network and --room.',
      )
    }

    if (code !== 'edge-unreachable' && code !== 'timeout') {
      throw new CommandError(`No message arrives: ${message}.`, hint)
    }

    throw new CommandError(
      `The edge answers, but no message arrives: ${message}.`,
      /internal|keeps failing/.test(message)
        ? 'The fault is in the edge. Check its /health and its log.'
        : 'A proxy or firewall may block both WebSockets and event streams. Try another network.',
    )
  }
}

/**
 * Tests the TURN credentials that the edge issued. `works` is undefined if there is nothing to
 * test.
 */
export async function checkTurn({
  iceServers = [],
  error,
}: TurnAnswer): Promise<{ works?: boolean; isRefused?: boolean; text: string }> {
  if (error !== undefined) {
    return { works: false, text: `has no credentials: ${error.message}` }
  }

  const servers = iceServers.flatMap(({ urls, ...credentials }) =>
    [urls].flat().map((url) => ({ url, credentials })),
  )
  const turn = servers.filter(({ url }) => url.startsWith('turn'))
  if (turn.length === 0) {
    return { text: 'is not set up. Peers that cannot connect directly use the relay' }
  }

  const server = turn.find(({ url }) => /^turn:(?!.*transport=tcp)/.test(url))
  const [address] = server === undefined ? [] : await stunServers(server.url)
  if (server === undefined || address === undefined) {
    return { text: 'issues credentials, but there is no server to test them with over UDP' }
  }

  const result = await tryTurn(address, server.credentials)
  return { works: result === 'works', isRefused: result === 'refused', text: TURN_STATES[result] }
}

const TURN_STATES = {
  works: 'works',
  refused: 'refuses the credentials. Check that the server has the same secret as the edge',
  silent: 'does not answer. This network may block it, or the server is down',
}
