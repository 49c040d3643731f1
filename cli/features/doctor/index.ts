// `npx waypost doctor` runs the doctor's checks (client/core/doctor) on this machine, and then the
// journey of journey.ts. What it prints can be pasted into a bug report.

import { setTimeout as sleep } from 'node:timers/promises'
import { type Health, runChecks } from '../../../client/core/doctor/checks.ts'
import type {
  Examination,
  Findings,
  ObservedNat,
  Platform,
} from '../../../client/core/doctor/examination.ts'
import {
  describeVerdict,
  type Finding,
  findingText,
  outcomes,
  shortenAddresses,
} from '../../../client/core/doctor/finding.ts'
import { REQUEST_TIMEOUT_MS } from '../../../client/core/doctor/request.ts'
import { observeNat as probeNatWithStun } from '../../../client/core/webrtc/node-stun.ts'
import { duration } from '../../../protocol/core/base/format.ts'
import { DEFAULT_NETWORK } from '../../../protocol/core/base/names.ts'
import { VERSION } from '../../../protocol/core/base/version.ts'
import type { IceServer } from '../../../protocol/core/edge/bootstrap.ts'
import { stunUrls } from '../../../protocol/core/webrtc/paths/nat.ts'
import { edgeUrl, isLocal, tokenOption } from '../../admin-api.ts'
import { OPEN_EDGE_WARNING, OPEN_TURN_RISK } from '../../open-edge.ts'
import { CommandError, say, showProgress } from '../../terminal.ts'
import { testTurn } from '../../turn.ts'
import { type JourneyOptions, runJourney } from './journey.ts'

export interface DoctorOptions extends JourneyOptions {
  /** The network to use. A token may allow only some. */
  readonly network?: string
  /** True if the edge has just been deployed, so that its address may not work yet. */
  readonly isNew?: boolean
}

const LOCAL_EDGE = 'http://localhost:8787'

/** If one of these checks fails, peers cannot connect, so the doctor stops. */
const ESSENTIAL_CHECKS = ['edge', 'health', 'pass', 'socket', 'token']
/** These checks are about this machine, so their failure says nothing about the edge. */
const DEVICE_CHECKS = ['clock', 'udp']

/** A new address is reported to need up to a minute. After this time, the checks run anyway. */
const ADDRESS_WAIT_MS = 180_000
const ADDRESS_RETRY_MS = 1_000
/** The errors of a TLS server that has no certificate for the name, such as Cloudflare or Caddy. */
const NO_CERTIFICATE = /^ERR_SSL_.*ALERT_(?:HANDSHAKE_FAILURE|INTERNAL_ERROR)$/

/** Prints a report. Throws a CommandError that names the failing step, if there is one. */
export async function doctor(address = LOCAL_EDGE, options: DoctorOptions = {}): Promise<void> {
  const givenUrl = edgeUrl(address, 'npx waypost doctor https://my-app.example/edge')
  const software = `Waypost ${VERSION} on Node ${process.versions.node} (${process.platform})`
  say(`Checking ${givenUrl.origin}${givenUrl.pathname} with ${software}\n`)

  // The first deploy gets an address at workers.dev, and the doctor is often the next command.
  await waitForAddress(givenUrl, options.isNew ?? givenUrl.hostname.endsWith('.workers.dev'))
  const url = await findEdge(givenUrl)
  if (url !== givenUrl) {
    say(`The edge is at ${url.pathname}\n`)
  }

  const findings: Finding[] = []
  for await (const finding of runChecks(await nodePlatform(url, options))) {
    say(findingText(finding))
    findings.push(finding)

    if (finding.state === 'bad' && ESSENTIAL_CHECKS.includes(finding.id)) {
      break
    }
  }

  const failures = findings.filter(
    ({ id, state }) => state === 'bad' && !DEVICE_CHECKS.includes(id),
  )
  if (failures.length > 0) {
    const lines = failures.map(({ title, what }) => `The step "${title}" failed. ${what}`)
    const advice = failures[0]?.advice ?? ''
    throw new CommandError(shortenAddresses(lines.join('\n')), shortenAddresses(advice))
  }

  say(`\nThe edge has passed every step that ran. ${describeVerdict('This machine', findings)}`)
  if (!isLocal(url)) {
    say(`On another device, open ${url.origin}${url.pathname}#doctor`)
  }
}

/** Waits while the address is being set up. If that never ends, the check of the edge fails. */
async function waitForAddress(url: URL, isNew: boolean): Promise<void> {
  const startedAtMs = performance.now()
  let obstacle = await findObstacle(url, isNew)
  if (obstacle === undefined) {
    return
  }

  say(`Waiting up to ${duration(ADDRESS_WAIT_MS)} for the address, which ${obstacle}.`)
  const waitedMs = () => performance.now() - startedAtMs
  while (obstacle !== undefined && waitedMs() < ADDRESS_WAIT_MS) {
    showProgress(`After ${duration(waitedMs())}, it ${obstacle}…`)
    await sleep(ADDRESS_RETRY_MS)
    obstacle = await findObstacle(url, isNew)
  }

  say(`Waited for ${duration(waitedMs())}.\n`)
}

/**
 * Says what the address lacks, if waiting can help. Unless it may be new, we wait only for
 * a certificate, because a typing error would otherwise take minutes to show.
 */
async function findObstacle(url: URL, isNew: boolean): Promise<string | undefined> {
  try {
    const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS)
    const response = await fetch(new URL('health', url), { signal })
    await response.body?.cancel()

    // Cloudflare answers with 404, or with a status from 520, until it knows the Worker's route.
    const { status } = response
    const isUnrouted = status === 404 || status >= 520
    return isNew && isUnrouted ? `still answers with status ${status}` : undefined
  } catch (error) {
    const code = networkErrorCode(error as Error)
    if (NO_CERTIFICATE.test(code ?? '')) {
      return 'has no certificate yet'
    }

    return isNew ? `does not answer yet (${code ?? (error as Error).name})` : undefined
  }
}

const networkErrorCode = ({ cause }: Error) => (cause as { code?: string } | undefined)?.code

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
async function nodePlatform(url: URL, options: DoctorOptions): Promise<Platform> {
  const { network = DEFAULT_NETWORK } = options
  const token = await tokenOption(url, network).token?.()

  return {
    url,
    network,
    token: token ?? '',
    tokenAdvice: "Put a user's token into WAYPOST_TOKEN, or the edge's secret into TOKEN_SECRET.",
    udp: { observeNat, testTurn },
    checks: [checkOpenEdge, checkTurnCost, (examination) => runJourney(examination, options)],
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
  const code = networkErrorCode(error)
  if (code === 'ENOTFOUND') {
    return {
      what: 'There is no host of this name.',
      advice: 'Check the address for typing errors.',
    }
  }

  if (NO_CERTIFICATE.test(code ?? '')) {
    return {
      what: `The server refuses the TLS handshake (${code}).`,
      advice: 'It may have no certificate for this name. Check the address, or try again later.',
    }
  }

  return {
    what: code === undefined ? 'No answer.' : `No answer (${code}).`,
    advice: isLocal(url)
      ? `Is an edge running at ${url.origin}? Start one with \`npm run dev\`.`
      : 'Do other sites load? A firewall or VPN may block this one.',
  }
}

function checkOpenEdge({ bootstrap, platform }: Examination): Findings {
  const isExposed = bootstrap?.access === 'open' && !isLocal(platform.url)
  return isExposed ? outcomes('open', 'Logins').warn(OPEN_EDGE_WARNING) : []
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
