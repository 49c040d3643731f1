// A check of the doctor, our diagnostic tool (checks.ts). It tests whether WebSockets reach the
// edge, and if they are blocked, whether the HTTP fallback does.

import { milliseconds } from '../../../protocol/core/base/format.ts'
import { unlessThrown } from '../../../protocol/core/base/unless-thrown.ts'
import { joinSubprotocols } from '../../../protocol/core/room/upgrade-headers.ts'
import {
  CLOSE_CODE_BASE,
  CLOSE_NORMAL,
  KEEP_ALIVE_PING,
  KEEP_ALIVE_PONG,
  SUBPROTOCOL,
  WIRE_VERSION,
} from '../../../protocol/core/wire/frame-registry.ts'
import type { Identity } from '../identity/identity.ts'
import type { Examination } from './examination.ts'
import { type Finding, outcomes } from './finding.ts'

const SOCKET_TIMEOUT_MS = 8_000

interface SocketTimes {
  readonly openMs: number
  /** Undefined if the edge refused the socket. */
  readonly roundTripMs?: number
}

/**
 * Opens a socket to a room that only we use. An edge that requires tokens will refuse the socket,
 * but even that refusal shows that WebSockets work.
 */
export async function checkSocket({ platform, identity, pass }: Examination): Promise<Finding> {
  const { ok, warn, bad } = outcomes('socket', 'WebSocket')
  const path = `v1/rooms/doctor-${identity.id}?network=${encodeURIComponent(platform.network)}`
  const subprotocols = pass === undefined ? [SUBPROTOCOL] : subprotocolsToJoin(identity, pass)

  const times = await timeSocket(new URL(path, platform.url), subprotocols)
  if (times !== undefined) {
    return ok(describeTimes(times))
  }

  if (await canUseHttpFallback(platform.url, path, subprotocols)) {
    return warn(
      'Blocked. Rooms, mail and the relay use HTTP instead, which is slower.',
      'A proxy or firewall blocks WebSockets. Its administrator can allow them for this address.',
    )
  }

  return bad(
    'Blocked, and the HTTP fallback fails too, so rooms and mail do not work.',
    'A proxy or firewall may be the cause. Try without a VPN, or on another network.',
  )
}

function subprotocolsToJoin(identity: Identity, pass: string): string[] {
  const join = {
    kind: 'join',
    version: WIRE_VERSION,
    peer: identity.bytes,
    session: identity.sessionSecret,
    hello: new Uint8Array(),
    metadata: new Uint8Array(),
  } as const

  return joinSubprotocols(join, pass)
}

function describeTimes({ openMs, roundTripMs }: SocketTimes): string {
  const opened = `Opened in ${milliseconds(openMs)} ms`
  if (roundTripMs === undefined) {
    return `${opened}.`
  }

  return `${opened}, with a round trip of ${milliseconds(roundTripMs)} ms.`
}

/** Resolves to undefined if the socket does not reach the edge. */
function timeSocket(httpUrl: URL, subprotocols: string[]): Promise<SocketTimes | undefined> {
  const url = httpUrl.href.replace(/^http/, 'ws')

  // The constructor throws if the page's content security policy forbids the socket.
  const socket = unlessThrown(() => new WebSocket(url, subprotocols))
  if (socket === undefined) {
    return Promise.resolve(undefined)
  }

  return new Promise((resolve) => {
    const startedAtMs = performance.now()
    let openMs = 0
    let pingedAtMs = 0
    let pongs = 0

    const end = (times?: SocketTimes) => {
      clearTimeout(timer)
      resolve(times)
      socket.close(CLOSE_NORMAL)
    }
    const timer = setTimeout(end, SOCKET_TIMEOUT_MS)

    const ping = () => {
      pingedAtMs = performance.now()
      socket.send(KEEP_ALIVE_PING)
    }

    socket.onopen = () => {
      openMs = performance.now() - startedAtMs
      ping()
    }

    socket.onmessage = ({ data }) => {
      if (data !== KEEP_ALIVE_PONG) {
        return
      }

      // Time the second ping, because the first may have waited for the room's object to start.
      pongs++
      if (pongs === 1) {
        ping()
      } else {
        end({ openMs, roundTripMs: performance.now() - pingedAtMs })
      }
    }

    socket.onclose = ({ code }) => {
      // Only the edge uses these close codes, so the socket did reach it.
      const isRefusedByEdge = code >= CLOSE_CODE_BASE
      end(isRefusedByEdge ? { openMs } : undefined)
    }
  })
}

/**
 * Tests the HTTP fallback, a tunnel that delivers a socket's messages as server-sent events. The
 * test passes if the first event arrives while the response is still open. That does not happen
 * behind a proxy that buffers responses.
 */
async function canUseHttpFallback(
  url: URL,
  path: string,
  subprotocols: string[],
): Promise<boolean> {
  const body = JSON.stringify({ path, subprotocols })
  try {
    const response = await fetch(new URL('v1/tunnels', url), {
      method: 'POST',
      body,
      signal: AbortSignal.timeout(SOCKET_TIMEOUT_MS),
    })

    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader()
    const first = await reader?.read()
    await reader?.cancel()

    return first?.value?.startsWith('data: ') === true
  } catch {
    return false // The request has failed or timed out, which the caller reports as its finding.
  }
}
