// `npx waypost doctor` runs the doctor's checks (client/core/doctor) on this machine, and prints
// their findings. With `--deployed`, it also checks the *goals* of doctor-goals.ts, which are
// measurable targets for a deployment, such as a latency. A missed goal is a failed check.

import { runChecks } from '../client/core/doctor/checks.ts'
import type { Health } from '../client/core/doctor/edge-checks.ts'
import type {
  Check,
  Examination,
  Findings,
  ObservedNat,
  Platform,
} from '../client/core/doctor/examination.ts'
import {
  describeVerdict,
  type Finding,
  findingText,
  outcomes,
} from '../client/core/doctor/finding.ts'
import { outOfQuota, REQUEST_TIMEOUT_MS } from '../client/core/doctor/request.ts'
import { observeNat as probeNatWithStun } from '../client/core/webrtc/node-stun.ts'
import { connect, type WaypostError } from '../client/index.ts'
import { plural } from '../protocol/core/base/format.ts'
import { DEFAULT_NETWORK } from '../protocol/core/base/names.ts'
import type { IceServer } from '../protocol/core/edge/bootstrap.ts'
import { stunUrls } from '../protocol/core/webrtc/paths/nat.ts'
import { edgeUrl, isLocal, tokenOption } from './admin-api.ts'
import { CommandError } from './command-error.ts'
import { prepareGoalChecks } from './doctor-goals.ts'
import { say } from './output.ts'
import { testTurn } from './turn.ts'
import { OPEN_TURN_RISK } from './turn-risk.ts'

export interface DoctorOptions {
  /** The network and the room in which two clients meet. A token may allow only some. */
  readonly network?: string
  readonly room?: string
  readonly deployed?: boolean
}

const LOCAL_EDGE = 'http://localhost:8787'
const MESSAGE_GOAL_MS = 1_000

/** If one of these checks fails, peers cannot connect. */
const ESSENTIAL_CHECKS = ['edge', 'health', 'pass', 'socket', 'token', 'message']
/** These checks are about this machine, so they say nothing about a deployment. */
const DEVICE_CHECKS = ['clock', 'udp']

/** Throws a CommandError if peers cannot connect, or if a deployment misses a goal. */
export function doctor(address: string | undefined, options: DoctorOptions = {}): Promise<void> {
  return options.deployed
    ? examineDeployment(address, options)
    : examineConnection(address ?? LOCAL_EDGE, options)
}

/** Stops at the first problem that would prevent peers from connecting. */
async function examineConnection(address: string, options: DoctorOptions): Promise<void> {
  const usageExample = 'npx waypost doctor https://my-app.example/edge'
  const url = await findEdge(edgeUrl(address, usageExample))
  const platform = await nodePlatform(url, options)
  const findings = await runAndPrintChecks(platform, { fatalChecks: ESSENTIAL_CHECKS })

  say(`\n${describeVerdict('This machine', findings)}`)
  if (!isLocal(url)) {
    say(`On another device, open ${new URL('#doctor', url)}`)
  }
}

/** Runs every check, unless the edge does not even answer. */
async function examineDeployment(address: string | undefined, options: DoctorOptions) {
  const usageExample = 'npx waypost doctor --deployed https://my-app.example/edge'
  const url = edgeUrl(address, usageExample)
  const goalChecks = await prepareGoalChecks(url)
  const platform = await nodePlatform(url, options, goalChecks)
  const findings = await runAndPrintChecks(platform, { fatalChecks: ['edge'] })

  const failures = findings.filter(
    ({ id, state }) => state === 'bad' && !DEVICE_CHECKS.includes(id),
  )
  if (failures.length > 0) {
    throw new CommandError(`The deployment failed ${plural(failures.length, 'check')}.`)
  }

  say('\nNo goal is missed.')
}

/** Throws as soon as one of the `fatalChecks` fails. */
async function runAndPrintChecks(
  platform: Platform,
  { fatalChecks }: { fatalChecks: readonly string[] },
) {
  const findings: Finding[] = []
  for await (const finding of runChecks(platform)) {
    if (finding.state === 'bad' && fatalChecks.includes(finding.id)) {
      throw new CommandError(`${finding.title}: ${finding.what}`, finding.advice)
    }

    say(findingText(finding))
    findings.push(finding)
  }

  return findings
}

/** An application's edge is at /edge, so we look there too if the URL names only an origin. */
async function findEdge(url: URL): Promise<URL> {
  if (url.pathname !== '/' || (await hasHealthRoute(url))) {
    return url
  }

  const mounted = new URL('edge/', url)
  return (await hasHealthRoute(mounted)) ? mounted : url
}

async function hasHealthRoute(url: URL): Promise<boolean> {
  try {
    const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS)
    const response = await fetch(new URL('health', url), { signal })
    const health: Health = await response.json()
    return health.status !== undefined
  } catch {
    return false // The check of the edge repeats a request, and reports why it fails.
  }
}

/** Returns what the shared checks need from Node: UDP, a token, and this command's own checks. */
async function nodePlatform(
  url: URL,
  options: DoctorOptions,
  goalChecks: readonly Check[] = [],
): Promise<Platform> {
  const { network = DEFAULT_NETWORK } = options
  const token = await tokenOption(url, network).token?.()

  return {
    url,
    network,
    token: token ?? '',
    tokenAdvice: "Put a user's token into WAYPOST_TOKEN, or the edge's secret into TOKEN_SECRET.",
    udp: { observeNat, testTurn },
    checks: [checkTurnCost, (examination) => checkMessage(examination, options), ...goalChecks],
    explainSilence: (error) => explainMissingResponse(url, error),
  }
}

async function observeNat(servers: readonly IceServer[]): Promise<ObservedNat> {
  const urls = stunUrls(servers)
  const { nat, mapped, lookupErrors } = await probeNatWithStun(urls)

  const hasAskedNoServer = lookupErrors.length === urls.length
  if (hasAskedNoServer) {
    throw lookupErrors[0]
  }

  return { type: nat, publicAddress: mapped[0]?.host }
}

function explainMissingResponse(url: URL, error: Error) {
  const { code } = (error.cause ?? {}) as { readonly code?: string }
  if (code === 'ENOTFOUND') {
    return {
      what: 'There is no host of this name.',
      advice: 'Check the address for typing errors.',
    }
  }

  return {
    what: code === undefined ? 'No answer.' : `No answer (${code}).`,
    advice: isLocal(url)
      ? `Is an edge running at ${url.origin}? Start one with \`npx waypost dev\`.`
      : 'Do other sites load? A firewall or VPN may block this one.',
  }
}

/** Warns if an edge that needs no token hands out credentials for Cloudflare's billed TURN. */
function checkTurnCost({ bootstrap, turnServers = [] }: Examination): Findings {
  const urls = turnServers.flatMap((server) => server.urls)
  const usesCloudflare = urls.some((url) => /^turns?:turn\.cloudflare\.com\b/.test(url))
  if (bootstrap?.access !== 'open' || !usesCloudflare) {
    return []
  }

  return outcomes('cost', 'Cost').warn(`While the edge is open, ${OPEN_TURN_RISK}.`)
}

async function checkMessage(
  { platform, credentials }: Examination,
  { room = crypto.randomUUID(), deployed }: DoctorOptions,
): Promise<Finding> {
  const goal = deployed ? `the first message within ${MESSAGE_GOAL_MS} ms` : undefined
  const { ok, bad, skipped } = outcomes('message', 'Message', goal)
  if (credentials === undefined) {
    return skipped('Cannot be checked without access to the edge.')
  }

  try {
    const elapsedMs = await timeMessage(platform, room)
    const what = `Arrived in ${elapsedMs} ms, from one client here to another.`
    if (deployed && elapsedMs >= MESSAGE_GOAL_MS) {
      return bad(what, 'Check that ROOM_REGION is empty, or near your users.')
    }

    return ok(what)
  } catch (error) {
    const { what, advice } = explainLostMessage(error as WaypostError, platform)
    return bad(what, advice)
  }
}

/** Connects two clients, and resolves to the time that a message between them takes. */
async function timeMessage({ url, network }: Platform, roomName: string): Promise<number> {
  const options = {
    network,
    relayOnly: true,
    ...tokenOption(url, network),
  }
  await using alice = await connect(url.href, options)
  await using bob = await connect(url.href, options)

  // Alice joins last, so that her list of peers contains Bob.
  await bob.join(roomName, { timeoutMs: REQUEST_TIMEOUT_MS })
  const room = await alice.join(roomName, { timeoutMs: REQUEST_TIMEOUT_MS })

  const startedAtMs = performance.now()
  await room.channel('hello').send('hello', { to: bob.id, timeoutMs: REQUEST_TIMEOUT_MS })
  return Math.round(performance.now() - startedAtMs)
}

export function explainLostMessage(error: WaypostError, { token }: Platform) {
  const { code, message, hint, cause } = error
  if (code === 'quota') {
    return outOfQuota(message)
  }

  const hasToken = token !== ''
  if (code === 'not-allowed' && hasToken) {
    return {
      what: `The edge refuses the token: ${message}.`,
      advice:
        'If the token is for another network, or allows only some rooms, pass --network and --room.',
    }
  }

  const what = `No message arrives: ${message}.`
  if (code !== 'edge-unreachable' && code !== 'timeout') {
    return { what, advice: hint }
  }

  // These two codes do not say who is at fault. But if the edge has answered with an error, `cause`
  // is the edge's own code for it.
  const hasEdgeAnswered = typeof cause === 'string'
  const advice = hasEdgeAnswered
    ? `The edge has answered with the error "${cause}". Check its log.`
    : 'A proxy or firewall may interrupt WebSockets and event streams. Try another network.'

  return { what, advice }
}
