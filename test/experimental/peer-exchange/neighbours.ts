// Runs a peer exchange machine among simulated peers. Announcements are plain JSON objects that
// contain the peer's name, and those that are marked as forged fail verification.

import type { ReferredEdge } from '../../../protocol/experimental/peer-exchange/edge-table.ts'
import {
  encodePex,
  type PexFrame,
  tryDecodePex,
} from '../../../protocol/experimental/peer-exchange/frames.ts'
import { PeerExchangeMachine } from '../../../protocol/experimental/peer-exchange/machine.ts'
import type { AnnouncedPeer } from '../../../protocol/experimental/peer-exchange/peer-table.ts'
import type {
  PeerExchangeConfig,
  PeerExchangeEffect,
  PeerExchangeInput,
} from '../../../protocol/experimental/peer-exchange/types.ts'
import { noise } from '../../dht/records/sample-records.ts'
import { seeded } from '../../support/seeded-random.ts'

export interface FakeAnnouncement {
  readonly peer: string
  readonly region?: string
  readonly sequence?: number
  readonly expiresAtMs?: number
  readonly isForged?: boolean
}

const [encoder, decoder] = [new TextEncoder(), new TextDecoder()]
export const announcement = (announced: FakeAnnouncement) =>
  encoder.encode(JSON.stringify(announced))
export const decodeFake = (bytes: Uint8Array): FakeAnnouncement => JSON.parse(decoder.decode(bytes))

export const HOUR_MS = 3_600_000

export const named = (
  count: number,
  name: string,
  more: Partial<FakeAnnouncement> = {},
): FakeAnnouncement[] =>
  Array.from({ length: count }, (_, i) => ({ peer: `${name} ${i}`, ...more }))

/** Verifies an announcement, as the host does. Returns undefined if it is forged. */
export function verifyFake(
  bytes: Uint8Array,
  nowMs: number,
): AnnouncedPeer | 'expired' | undefined {
  const { peer, region = '', sequence = 1, expiresAtMs = HOUR_MS, isForged } = decodeFake(bytes)
  if (isForged) {
    return undefined
  }

  if (expiresAtMs <= nowMs) {
    return 'expired'
  }

  const digest = noise(decoder.decode(bytes), 32)
  return { peer, region, sequence: BigInt(sequence), digest, expiresAtMs, bytes }
}

export class Scenario {
  nowMs = 0
  readonly machine: PeerExchangeMachine
  readonly sent: { readonly peer: string; readonly frame: PexFrame }[] = []
  readonly drops: string[] = []
  edges: readonly ReferredEdge[] = []
  verified = 0

  constructor(config: Partial<PeerExchangeConfig> = {}, seed = 1) {
    this.machine = new PeerExchangeMachine({
      self: 'self',
      random: seeded(seed),
      ownAnnouncement: () => undefined,
      ownEdges: () => ['https://own/'],
      parseEdgeUrl: (text) => (text.startsWith('https://') ? text : undefined),
      ...config,
    })
  }

  dispatch(input: PeerExchangeInput): void {
    this.#perform(this.machine.receive(input, this.nowMs))
  }

  link(...peers: readonly string[]): void {
    for (const peer of peers) {
      this.dispatch({ kind: 'linked', peer })
    }
  }

  advance(ms: number): void {
    const untilMs = this.nowMs + ms
    for (
      let atMs = this.machine.wakeAtMs;
      atMs !== undefined && atMs <= untilMs;
      atMs = this.machine.wakeAtMs
    ) {
      this.nowMs = Math.max(this.nowMs, atMs)
      this.dispatch({ kind: 'wake' })
    }

    this.nowMs = untilMs
  }

  receiveFrame(peer: string, frame: PexFrame): void {
    this.dispatch({ kind: 'message', peer, bytes: encodePex(frame) })
  }

  /** Answers the last request to this peer. Returns false if there was no request. */
  answerFrom(
    peer: string,
    {
      edges = [],
      records = [],
    }: { edges?: readonly string[]; records?: readonly FakeAnnouncement[] },
  ): boolean {
    const token = this.lastRequestTo(peer)?.token
    if (token === undefined) {
      return false
    }

    this.receiveFrame(peer, { kind: 'answer', token, edges, records: records.map(announcement) })
    return true
  }

  lastRequestTo(peer: string): (PexFrame & { readonly kind: 'request' }) | undefined {
    const asks = this.sent.flatMap(({ peer: to, frame }) =>
      to === peer && frame.kind === 'request' ? [frame] : [],
    )
    return asks.at(-1)
  }

  /**
   * Makes the peer send a request. Returns the announcements in the answer, or undefined if there
   * is no answer.
   */
  requestFrom(
    peer: string,
    known: readonly Uint8Array[] = [],
  ): readonly FakeAnnouncement[] | undefined {
    const before = this.sent.length
    this.receiveFrame(peer, { kind: 'request', token: 7, known })
    const [answer] = this.sent.slice(before)

    return answer?.frame.kind === 'answer' ? answer.frame.records.map(decodeFake) : undefined
  }

  get asked(): readonly string[] {
    return this.sent.flatMap(({ peer, frame }) => (frame.kind === 'request' ? [peer] : []))
  }

  get peers(): readonly string[] {
    return this.machine.sample(1_000, this.nowMs).map(({ peer }) => peer)
  }

  #perform(effects: readonly PeerExchangeEffect[]): void {
    for (const effect of effects) {
      if (effect.kind === 'send') {
        const frame = tryDecodePex(effect.bytes)
        if (frame === undefined) {
          throw new Error('the machine sent a frame that cannot be decoded')
        }

        this.sent.push({ peer: effect.peer, frame })
      } else if (effect.kind === 'drop') {
        this.drops.push(effect.reason)
      } else if (effect.kind === 'edgesChanged') {
        this.edges = effect.edges
      } else {
        this.verified++
        const announced = verifyFake(effect.bytes, this.nowMs) ?? 'invalid'
        this.dispatch({ kind: 'verified', task: effect.task, result: announced })
      }
    }
  }
}
