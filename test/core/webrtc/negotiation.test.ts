// Tests when the negotiation machine offers, answers, replaces and gives up a direct connection.

import { expect, it } from 'vitest'
import {
  ATTEMPT_TIMEOUT_MS,
  CANDIDATES_MAX,
  type NegotiationConfig,
  type NegotiationEffect,
  type NegotiationInput,
  NegotiationMachine,
  OFFER_RATE,
  RETRY_MAX_MS,
  RETRY_MIN_MS,
  SILENCE_MAX_MS,
} from '../../../protocol/core/webrtc/negotiation/machine.ts'

/** Our own connections get this number, because `random` returns 0. */
const OURS = 0
const offer = (connection: number) => ({ kind: 'offer', connection, sdp: 'offer' }) as const
const ANSWER = { kind: 'answer', connection: OURS, sdp: 'answer' } as const

class Peer {
  readonly machine: NegotiationMachine
  nowMs = 0

  constructor(config: Partial<NegotiationConfig> = {}) {
    this.machine = new NegotiationMachine({
      isPolite: false,
      declineReason: () => undefined,
      accepts: () => true,
      canSignal: () => true,
      random: () => 0,
      ...config,
    })
  }

  /** Returns the kinds of the effects, including those of the wake-ups that are due at once. */
  gets(...inputs: NegotiationInput[]): string[] {
    const effects = inputs.flatMap((input) => this.machine.receive(input, this.nowMs))
    return [...effects.map(describeEffect), ...this.waits(0)]
  }

  waits(ms: number): string[] {
    const untilMs = this.nowMs + ms
    const effects: NegotiationEffect[] = []

    for (let atMs = this.machine.wakeAtMs; atMs !== undefined && atMs <= untilMs;) {
      this.nowMs = Math.max(this.nowMs, atMs)
      effects.push(...this.machine.receive({ kind: 'wake' }, this.nowMs))
      atMs = this.machine.wakeAtMs
    }

    this.nowMs = untilMs
    return effects.map(describeEffect)
  }
}

function describeEffect(effect: NegotiationEffect): string {
  if (effect.kind === 'create') {
    return effect.offer === undefined ? 'make offer' : 'make answer'
  }

  return 'reason' in effect ? `${effect.kind} ${effect.reason}` : effect.kind
}

function connected(config?: Partial<NegotiationConfig>): Peer {
  const peer = new Peer(config)
  const effects = peer.gets({ kind: 'connect' }, ANSWER, { kind: 'opened' })
  expect(effects).toEqual(['make offer', 'answer', 'opened'])

  return peer
}

it('answers only one of two offers that cross', () => {
  const [polite, impolite] = [new Peer({ isPolite: true }), new Peer()]
  const inputs = [{ kind: 'connect' }, offer(7)] as const

  expect(polite.gets(...inputs)).toEqual(['make offer', 'destroy', 'make answer'])
  expect(impolite.gets(...inputs, ANSWER)).toEqual(['make offer', 'drop stale', 'answer'])
})

it('ignores a second answer, and signals about another connection', () => {
  const other = { kind: 'candidate', connection: 7, candidate: '' } as const
  expect(connected().gets(ANSWER, other)).toEqual(['drop stale', 'drop stale'])
})

it('declines an offer that it does not want or support, and then makes none itself', () => {
  const full = new Peer({ declineReason: () => 'too-many' })
  expect(full.gets(offer(7), { kind: 'connect' })).toEqual(['decline too-many'])
  expect(new Peer({ accepts: () => false }).gets(offer(7))).toEqual(['decline no-webrtc'])
})

it('leaves the next offer to a peer that has declined', () => {
  const peer = new Peer()
  peer.gets({ kind: 'connect' }, { kind: 'decline', connection: OURS, reason: 'relay-only' })

  expect([...peer.waits(RETRY_MAX_MS), ...peer.gets({ kind: 'connect' })]).toEqual([])
  expect(peer.gets(offer(7))).toEqual(['make answer'])
})

it('asks a full peer again only on demand, and with backoff', () => {
  const peer = new Peer()
  peer.gets({ kind: 'connect' })

  for (const waitMs of [RETRY_MIN_MS, 2 * RETRY_MIN_MS]) {
    peer.gets({ kind: 'decline', connection: OURS, reason: 'too-many' })
    peer.waits(waitMs - 1)
    expect([...peer.gets({ kind: 'connect' }), ...peer.waits(1)]).toEqual([])
    expect(peer.gets({ kind: 'connect' })).toEqual(['make offer'])
  }
})

it('says why an attempt has timed out, and retries with backoff', () => {
  const peer = new Peer()
  peer.gets({ kind: 'connect' })
  expect(peer.waits(ATTEMPT_TIMEOUT_MS)).toEqual(['destroy'])
  expect(peer.machine.state).toMatchObject({ reason: 'no-answer' })

  expect(peer.waits(RETRY_MIN_MS)).toEqual(['make offer'])
  peer.gets(ANSWER)
  expect(peer.waits(ATTEMPT_TIMEOUT_MS)).toEqual(['unreachable', 'destroy'])
  expect(peer.machine.state).toEqual({
    kind: 'failed',
    reason: 'no-path',
    retryAtMs: peer.nowMs + 2 * RETRY_MIN_MS,
  })
})

it('postpones an attempt until signals can reach the peer', () => {
  let canSignal = true
  const peer = connected({ canSignal: () => canSignal })

  canSignal = false
  expect([...peer.gets({ kind: 'lost' }), ...peer.waits(RETRY_MAX_MS)]).toEqual(['destroy'])

  canSignal = true
  expect(peer.gets({ kind: 'signalingRestored' })).toEqual(['make offer'])
})

it('reconnects within a second after a connection has closed', () => {
  const peer = connected()
  expect([...peer.gets({ kind: 'lost' }), ...peer.waits(1_000)]).toEqual(['destroy', 'make offer'])
})

it('replaces a silent connection, unless it answers again in time', () => {
  const peer = connected()
  peer.gets({ kind: 'silent' })
  peer.waits(SILENCE_MAX_MS - 1)
  peer.gets({ kind: 'responsive' })
  expect(peer.waits(RETRY_MAX_MS)).toEqual([])

  peer.gets({ kind: 'silent' })
  expect(peer.waits(SILENCE_MAX_MS)).toEqual(['destroy', 'make offer'])
})

it('keeps a connection after a change of network, and replaces it at once if it is silent', () => {
  const peer = connected()
  expect(peer.gets({ kind: 'networkChanged' })).toEqual([])
  expect(peer.gets({ kind: 'silent' })).toEqual(['destroy', 'make offer'])
})

it('replaces a connection at the earliest time that it has been asked to', () => {
  const peer = connected()
  peer.gets({ kind: 'replace', inMs: 5_000 }, { kind: 'replace', inMs: 9_000 })
  expect(peer.waits(5_000)).toEqual(['destroy', 'make offer'])
})

it('repeats a skipped attempt when the network changes, and never skips an open connection', () => {
  const skip = { kind: 'skip', reason: 'udp-blocked' } as const
  expect(connected().gets(skip)).toEqual([])

  const peer = new Peer()
  expect(peer.gets({ kind: 'connect' }, skip)).toEqual(['make offer', 'destroy'])
  expect(peer.waits(RETRY_MAX_MS - 1)).toEqual([])
  expect(peer.gets({ kind: 'networkChanged' })).toEqual(['make offer'])
})

it('limits the connections and candidates that a peer can cause', () => {
  const peer = new Peer()
  const count = (effects: string[], kind: string) => effects.filter((each) => each === kind).length

  const offers = Array.from({ length: 100 }, () => offer(7))
  expect(count(peer.gets(...offers), 'make answer')).toBe(OFFER_RATE.burst)

  const candidate = { kind: 'candidate', connection: 7, candidate: '' } as const
  const candidates = Array.from({ length: 1_000 }, () => candidate)
  expect(count(peer.gets(...candidates), 'candidate')).toBe(CANDIDATES_MAX)
})
