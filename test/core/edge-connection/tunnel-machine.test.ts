// Tests the client's decisions about HTTP tunnels: order, retries, timeouts and probes.

import { describe, expect, it } from 'vitest'
import {
  BROKEN,
  encodeEvent,
  TUNNEL_ADMISSION_PERIOD_MS,
  TUNNEL_HEARTBEAT_MS,
  TUNNEL_POST_LENGTH_MAX,
  type TunnelEvent,
} from '../../../protocol/core/edge/tunnel/events.ts'
import { findTunnelToClose, ProbeMachine } from '../../../protocol/core/edge/tunnel/fallback.ts'
import {
  FLUSH_TIMEOUT_MS,
  POST_PERIOD_MS,
  POST_TIMEOUT_MS,
  REFUSAL_GRACE_MS,
  RETRY_MS,
  type TunnelInput,
  TunnelMachine,
} from '../../../protocol/core/edge/tunnel/machine.ts'

const WAKE = { kind: 'wake' } as const
const END = { kind: 'end' }

const send = (line: string, socket = 0): TunnelInput => ({ kind: 'send', socket, line })
const post = (body: string, socket = 0) => ({
  kind: 'post',
  route: 'events',
  key: 'K',
  socket,
  body,
})

function answer(status: number, retryAfterMs = 0): TunnelInput {
  return { kind: 'answered', socket: 0, status, retryAfterMs }
}

function fromEdge(event: TunnelEvent): TunnelInput {
  return { kind: 'streamData', text: `data: ${encodeEvent(event)}\n` }
}

/** Returns a tunnel whose first socket has opened at time 0. It does not check for silence. */
function openTunnel(): TunnelMachine {
  const tunnel = new TunnelMachine(0)
  tunnel.receive({ kind: 'add', body: 'first' }, 0)
  tunnel.receive(fromEdge({ socket: 0, key: 'K' }), 0)

  return tunnel
}

describe('sending', () => {
  it('has one request in flight, and then sends what has queued up, after a pause', () => {
    const tunnel = openTunnel()
    expect(tunnel.receive(send('a'), 0)).toEqual([post('a')])
    expect(tunnel.receive(send('b'), 1)).toEqual([])
    expect(tunnel.receive(send('c'), 2)).toEqual([])
    expect(tunnel.receive(answer(204), 10)).toEqual([])

    expect(tunnel.wakeAtMs).toBe(POST_PERIOD_MS)
    expect(tunnel.receive(WAKE, POST_PERIOD_MS)).toEqual([post('bc')])
  })

  it('continues a long event in the next request', () => {
    const tunnel = openTunnel()
    const head = 'x'.repeat(TUNNEL_POST_LENGTH_MAX)

    expect(tunnel.receive(send(`${head}tail`), 0)).toEqual([post(head)])
    expect(tunnel.receive(answer(204), 100)).toEqual([post('tail')])
  })

  it("holds a socket's events until it is open, and does not make it wait for another socket", () => {
    const tunnel = openTunnel()
    tunnel.receive(send('slow'), 0)

    const opening = tunnel.receive({ kind: 'add', body: 'second' }, 0)
    expect(opening).toEqual([{ ...post('second', 1), route: 'sockets' }])

    tunnel.receive({ kind: 'answered', socket: 1, status: 204, retryAfterMs: 0 }, 1)
    expect(tunnel.receive(send('a', 1), 2)).toEqual([])
    expect(tunnel.receive(fromEdge({ socket: 1, key: 'K' }), 3)).toContainEqual(post('a', 1))
  })

  it.each([
    [0, RETRY_MS],
    [200, 200],
    [60_000, RETRY_MS],
  ])('repeats a rate-limited request first (asked to wait %i ms)', (retryAfterMs, delayMs) => {
    const tunnel = openTunnel()
    tunnel.receive(send('a'), 0)
    tunnel.receive(answer(429, retryAfterMs), 0)

    expect(tunnel.receive(send('b'), 100)).toEqual([])
    expect(tunnel.wakeAtMs).toBe(delayMs)
    expect(tunnel.receive(WAKE, delayMs)).toEqual([post('a')])
  })
})

describe('ending', () => {
  it('sends nothing after a refused request, but still delivers the reason', () => {
    const tunnel = openTunnel()
    tunnel.receive(send('a'), 0)
    tunnel.receive(answer(500), 0)

    expect(tunnel.receive(send('b'), 100)).toEqual([])
    expect(tunnel.receive(fromEdge({ socket: 0, message: 'why' }), 200)).toHaveLength(1)
    expect(tunnel.receive(WAKE, REFUSAL_GRACE_MS)).toEqual([END])
  })

  it('does not repeat a request that times out', () => {
    const tunnel = openTunnel()
    tunnel.receive(send('a'), 0)

    expect(tunnel.wakeAtMs).toBe(POST_TIMEOUT_MS)
    expect(tunnel.receive(WAKE, POST_TIMEOUT_MS)).toEqual([END])
    expect(tunnel.wakeAtMs).toBeUndefined()
    expect(tunnel.receive({ kind: 'broken' }, POST_TIMEOUT_MS)).toEqual([])
  })

  it('ends a silent stream, but does not mistake one late timer for silence', () => {
    const tunnel = openTunnel()
    tunnel.receive({ kind: 'streamStarted' }, 0)

    expect(tunnel.receive(WAKE, 60_000)).toEqual([])
    expect(tunnel.receive(WAKE, 60_000 + TUNNEL_HEARTBEAT_MS)).toEqual([])
    expect(tunnel.receive(WAKE, 60_000 + 2 * TUNNEL_HEARTBEAT_MS)).toEqual([END])
  })

  it.each(['nonsense', '{"socket":7,"message":""}'])('ends at the event %s', (line) => {
    const text = `data: ${line}\ndata: {"socket":0,"message":"late"}\n`
    expect(openTunnel().receive({ kind: 'streamData', text }, 0)).toEqual([END])
  })

  it('waits a limited time for the edge to confirm the last close', () => {
    const tunnel = openTunnel()
    const closing = tunnel.receive({ kind: 'close', socket: 0, code: 1000 }, 0)

    expect(closing).toEqual([post(encodeEvent({ code: 1000, reason: '' }))])
    expect(tunnel.wakeAtMs).toBe(FLUSH_TIMEOUT_MS)
    expect(tunnel.receive(fromEdge({ socket: 0, ...BROKEN }), 10).at(-1)).toEqual(END)
    expect(tunnel.receive({ kind: 'pageHidden' }, 20)).toEqual([])
  })

  it('says goodbye even if the browser has aborted the stream first', () => {
    const tunnel = openTunnel()
    tunnel.receive({ kind: 'broken' }, 0)

    expect(tunnel.receive({ kind: 'pageHidden' }, 1)).toEqual([{ kind: 'sayGoodbye', key: 'K' }])
  })

  it('takes no socket whose request could reach the edge too late', () => {
    const lastMs = TUNNEL_ADMISSION_PERIOD_MS - POST_TIMEOUT_MS - 1
    expect(openTunnel().acceptsSockets(lastMs)).toBe(true)
    expect(openTunnel().acceptsSockets(lastMs + 1)).toBe(false)
  })
})

describe('the fallback', () => {
  it('probes one at a time, with a backoff that a new tunnel skips', () => {
    const probes = new ProbeMachine()
    const probe = [{ kind: 'probe' }]
    expect(probes.receive({ kind: 'tunnelStarted' }, 0)).toEqual(probe)
    expect(probes.receive({ kind: 'tunnelStarted' }, 0)).toEqual([])

    probes.receive({ kind: 'probed', gotThrough: false }, 0)
    expect(probes.receive({ kind: 'tunnelData' }, 999)).toEqual([])
    expect(probes.receive({ kind: 'tunnelData' }, 1_000)).toEqual(probe)

    probes.receive({ kind: 'probed', gotThrough: false }, 1_000)
    expect(probes.receive({ kind: 'tunnelData' }, 2_999)).toEqual([])
    expect(probes.receive({ kind: 'tunnelStarted' }, 2_999)).toEqual(probe)

    const restoring = probes.receive({ kind: 'probed', gotThrough: true }, 3_000)
    expect(restoring).toEqual([{ kind: 'restore' }])
    expect(probes.receive({ kind: 'tunnelStarted' }, 9_000)).toEqual([])
  })

  it('closes the smallest of too many tunnels, unless it is half full', () => {
    expect(findTunnelToClose([{ size: 1 }])).toBeUndefined()
    expect(findTunnelToClose([{ size: 20 }, { size: 3 }])).toEqual({ size: 3 })
    expect(findTunnelToClose([{ size: 20 }, { size: 12 }])).toBeUndefined()
  })
})
