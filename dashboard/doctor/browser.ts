// Runs the doctor's checks (client/core/doctor) in this browser, against the edge that served it.

import { runChecks } from '../../client/core/doctor/checks.ts'
import type {
  Check,
  Examination,
  ObservedNat,
  Platform,
  TurnResult,
  UdpProbes,
} from '../../client/core/doctor/examination.ts'
import {
  describeVerdict,
  type Finding,
  findingText,
  outcomes,
} from '../../client/core/doctor/finding.ts'
import { RELAYED } from '../../client/core/doctor/udp-checks.ts'
import { gather } from '../../client/core/webrtc/ice-probes.ts'
import { DEFAULT_NETWORK } from '../../protocol/core/base/names.ts'
import type { IceServer } from '../../protocol/core/edge/bootstrap.ts'
import { inferNatType } from '../../protocol/core/webrtc/paths/nat.ts'

/**
 * Calls `onFinding` with each result as soon as it is known, and resolves to a verdict and a
 * report. The user's token is needed only on a closed edge, and is never part of the report.
 */
export async function examineBrowser(token: string, onFinding: (finding: Finding) => void) {
  const findings: Finding[] = []
  for await (const finding of runChecks(browserPlatform(token))) {
    findings.push(finding)
    onFinding(finding)
  }

  const verdict = describeVerdict('This browser', findings)
  const lines = [
    `Waypost doctor, ${new Date().toISOString()}`,
    `edge ${location.host}`,
    navigator.userAgent,
    '',
    verdict,
    '',
    ...findings.map(findingText),
  ]

  return { verdict, report: `${lines.join('\n')}\n` }
}

function browserPlatform(token: string): Platform {
  return {
    url: new URL('.', location.href),
    network: DEFAULT_NETWORK,
    token,
    tokenAdvice: 'To check a user’s access and TURN as well, enter a token above.',
    udp: webrtcProbes(),
    checks: BROWSER_CHECKS,
    explainSilence: () => ({
      what: `The edge did not respond.${navigator.onLine ? '' : ' The browser is offline.'}`,
      advice: 'Check whether other sites load, and try again.',
    }),
  }
}

// ---- the checks that only a browser runs --------------------------------------------------------

const BROWSER_CHECKS: readonly Check[] = [checkWebRtc, checkCrypto, checkStorage, checkPermissions]

function checkWebRtc({ platform }: Examination): Finding {
  const { ok, bad } = outcomes('webrtc', 'WebRTC')

  // A browser can probe UDP only through WebRTC, so the probes exist exactly if WebRTC works.
  if (platform.udp !== undefined) {
    return ok('Supported.')
  }

  return bad(
    'Unavailable, so no connection can be direct.',
    `A browser setting, extension or policy may have disabled it. ${RELAYED}`,
  )
}

function checkCrypto({ suite }: Examination): Finding {
  const { ok, warn } = outcomes('crypto', 'Post-quantum cryptography')
  const missing = Object.entries(suite.status)
    .filter(([, backend]) => backend !== 'native')
    .map(([algorithm]) => algorithm)
  if (missing.length === 0) {
    return ok('Supported natively.')
  }

  return warn(
    `Works, using JavaScript implementations of ${missing.join(', ')}. Connecting takes a few tens of milliseconds longer.`,
    globalThis.isSecureContext
      ? 'A newer browser may support these natively.'
      : 'Browsers offer native cryptography only over HTTPS.',
  )
}

async function checkStorage(): Promise<Finding> {
  const { ok, warn } = outcomes('storage', 'Storage')
  try {
    await testIndexedDb()
  } catch {
    return warn(
      'Unavailable. Identities and mail are lost when the tab closes.',
      'This can be caused by a private window, or by a setting that blocks storage.',
    )
  }

  const isPersistent = await navigator.storage?.persisted?.().catch(() => false)
  return ok(
    isPersistent
      ? 'Available and persistent.'
      : 'Available. The browser may clear it when the device runs out of space.',
  )
}

/** Writes one value, because opening a database can succeed where writing to it fails. */
async function testIndexedDb(): Promise<void> {
  const name = 'waypost-doctor'
  const database = await new Promise<IDBDatabase>((resolve, reject) => {
    const opening = indexedDB.open(name)
    opening.onupgradeneeded = () => opening.result.createObjectStore('tried')
    opening.onerror = () => reject(opening.error)
    opening.onsuccess = () => resolve(opening.result)
  })

  try {
    await new Promise((resolve, reject) => {
      const writing = database.transaction('tried', 'readwrite')
      writing.objectStore('tried').put(1, 1)
      writing.onabort = () => reject(writing.error)
      writing.oncomplete = resolve
    })
  } finally {
    database.close()
    indexedDB.deleteDatabase(name)
  }
}

/** The requests that the content security policy has blocked since this module was loaded. */
const violations = new Set<string>()
document.addEventListener('securitypolicyviolation', ({ effectiveDirective, blockedURI }) => {
  violations.add(`${effectiveDirective} (${blockedURI.split('?')[0]})`)
})

async function checkPermissions(): Promise<Finding> {
  const { ok, warn } = outcomes('policy', 'Permissions')
  const problems: string[] = []

  if (!globalThis.isSecureContext) {
    problems.push('The page was not loaded over HTTPS, so it cannot use cryptography and storage.')
  }

  if (violations.size > 0) {
    problems.push(`The content security policy blocked: ${[...violations].join(', ')}.`)
  }

  if (!(await canStartWorker())) {
    problems.push(
      'Web Workers are blocked. Joining takes longer, and a hidden tab may lose its connection.',
    )
  }

  if (problems.length === 0) {
    return ok('The page has all the permissions that it needs.')
  }

  return warn(
    problems.join(' '),
    'These restrictions come from the page’s server or from a browser extension.',
  )
}

const WORKER_TIMEOUT_MS = 3_000

function canStartWorker(): Promise<boolean> {
  return new Promise((resolve) => {
    try {
      const url = URL.createObjectURL(new Blob(['postMessage(0)'], { type: 'text/javascript' }))
      const worker = new Worker(url)
      const finish = (works: boolean) => {
        worker.terminate()
        URL.revokeObjectURL(url)
        resolve(works)
      }

      setTimeout(finish, WORKER_TIMEOUT_MS, false)
      worker.onmessage = () => finish(true)
      worker.onerror = (event) => {
        event.preventDefault()
        finish(false)
      }
    } catch {
      resolve(false)
    }
  })
}

// ---- UDP and TURN, which a browser can reach only through WebRTC --------------------------------

const ECHO_TIMEOUT_MS = 10_000

/** Returns undefined if this browser has no working WebRTC. */
function webrtcProbes(): UdpProbes | undefined {
  try {
    new RTCPeerConnection().close()
    return { observeNat, testTurn }
  } catch {
    return undefined
  }
}

async function observeNat(servers: readonly IceServer[]): Promise<ObservedNat> {
  const gathered = await gather(servers)

  // A server-reflexive candidate is our address as a STUN server saw it.
  const reflexive = gathered.candidates.find(({ type }) => type === 'srflx')
  return { type: inferNatType(gathered), publicAddress: reflexive?.address }
}

/** Connects this page to itself through TURN, and measures the time until a message is echoed. */
async function testTurn(servers: readonly IceServer[]): Promise<TurnResult> {
  const config: RTCConfiguration = {
    iceServers: servers as RTCIceServer[],
    iceTransportPolicy: 'relay',
  }
  const startedAtMs = performance.now()
  const connections: RTCPeerConnection[] = []

  try {
    const caller = new RTCPeerConnection(config)
    const callee = new RTCPeerConnection(config)
    connections.push(caller, callee)

    const echoed = sendEcho(caller, callee)
    await negotiate(caller, callee)

    if (await echoed) {
      return { kind: 'works', echoMs: performance.now() - startedAtMs }
    }

    return { kind: 'failed' }
  } catch (error) {
    return { kind: 'failed', reason: (error as Error).message }
  } finally {
    for (const connection of connections) {
      connection.close()
    }
  }
}

/** Sends a message once the two are connected. Resolves to true if it comes back in time. */
function sendEcho(caller: RTCPeerConnection, callee: RTCPeerConnection): Promise<boolean> {
  callee.ondatachannel = ({ channel }) => {
    channel.onmessage = ({ data }) => channel.send(data as string)
  }

  const outgoing = caller.createDataChannel('doctor')
  outgoing.onopen = () => outgoing.send('hello')

  return new Promise((resolve) => {
    setTimeout(resolve, ECHO_TIMEOUT_MS, false)
    outgoing.onmessage = () => resolve(true)
  })
}

async function negotiate(caller: RTCPeerConnection, callee: RTCPeerConnection): Promise<void> {
  forwardCandidates(caller, callee)
  forwardCandidates(callee, caller)

  const offer = await caller.createOffer()
  await caller.setLocalDescription(offer)
  await callee.setRemoteDescription(offer)

  const answer = await callee.createAnswer()
  await callee.setLocalDescription(answer)
  await caller.setRemoteDescription(answer)
}

/**
 * Forwards ICE candidates from one connection to the other. They are queued until the receiver has
 * a remote description.
 */
function forwardCandidates(from: RTCPeerConnection, to: RTCPeerConnection): void {
  const queued: RTCIceCandidate[] = []

  // Another candidate may work if one is rejected. If none does, the missing echo fails the test.
  const add = (candidate: RTCIceCandidate) => to.addIceCandidate(candidate).catch(() => {})

  from.onicecandidate = ({ candidate }) => {
    if (candidate === null) {
      return
    }

    if (to.remoteDescription === null) {
      queued.push(candidate)
    } else {
      add(candidate)
    }
  }

  to.addEventListener('signalingstatechange', () => {
    if (to.remoteDescription !== null) {
      for (const candidate of queued.splice(0)) {
        add(candidate)
      }
    }
  })
}
