// A small mesh in simulated time, with a topology that each test sets up. A message takes 10 ms and
// a verification 3 ms. Members without a machine are scripted by the test.

import { onTestFinished } from 'vitest'
import { DropCounts } from '../../../protocol/core/base/drops.ts'
import { MeshNode } from '../../../protocol/dht/mesh/machine.ts'
import {
  encodeMesh,
  isRequest,
  type MeshAnswer,
  type MeshMessage,
  type MeshRequest,
  tryDecodeMesh,
} from '../../../protocol/dht/mesh/messages.ts'
import type {
  LookupResult,
  MeshEffect,
  MeshInput,
  VerifiedItem,
} from '../../../protocol/dht/mesh/types.ts'
import { World } from '../../sim/simulator.ts'
import { expectReleased, type Resources } from '../../support/released.ts'
import { fakeRecord, verifyFakeRecord } from './simulation/records.ts'

export const LINK_MS = 10
export const VERIFY_MS = 3
export const FOREVER_MS = Number.POSITIVE_INFINITY

/** Returns a node id that begins with these bits and continues with zeros. */
export function nodeIdFromBits(bits: string): Uint8Array {
  const node = new Uint8Array(32)
  for (const [bit, digit] of [...bits].entries()) {
    if (digit === '1') {
      node[bit >>> 3] = (node[bit >>> 3] ?? 0) | (0x80 >>> (bit & 7))
    }
  }

  return node
}

export interface MeshMember {
  readonly name: string
  readonly machine: MeshNode | undefined
  readonly number: number
  readonly links: Map<number, MeshMember>
  /** Messages that a member without a machine received, and their senders. */
  readonly received: { readonly from: MeshMember; readonly message: MeshMessage }[]
  readonly effects: MeshEffect[]
}

const PENDING_WORK: Resources = [
  { '#state': ['#tasks'] },
  {
    '#router': [
      '#verifyingCount',
      { '#pending': ['#transmissions', '#awaitedAnswers', '#forwardedCounts'] },
    ],
  },
  '#originByLookup',
]

export class SmallMesh {
  readonly world = new World('mesh net')
  readonly drops = new DropCounts()
  readonly #members = new Map<string, MeshMember>()
  readonly #nodeIds = new Map<MeshMember, Uint8Array>()

  constructor() {
    onTestFinished(() => this.#expectReleased())
  }

  /** Lets the remaining requests time out, after which no node may count any work as pending. */
  #expectReleased(): void {
    this.advance(60_000)

    for (const { machine, name } of this.#members.values()) {
      if (machine !== undefined) {
        expectReleased(machine, PENDING_WORK, name)
      }
    }
  }

  addNode(name: string, place: Uint8Array, isScripted = false): MeshMember {
    const random = this.world.random(name)
    const machine = isScripted
      ? undefined
      : new MeshNode({ self: place, random: () => random.unit() })
    const number = this.#members.size + 1
    const member: MeshMember = {
      name,
      machine,
      number,
      links: new Map(),
      received: [],
      effects: [],
    }
    this.#nodeIds.set(member, place)
    this.#members.set(name, member)

    return member
  }

  link(a: MeshMember, b: MeshMember): void {
    for (const [one, other] of [
      [a, b],
      [b, a],
    ] as const) {
      one.links.set(other.number, other)
      this.dispatch(one, {
        kind: 'linked',
        neighbour: other.number,
        node: this.#nodeIds.get(other)!,
        roundTripMs: 2 * LINK_MS,
      })
    }
  }

  chain(...members: MeshMember[]): void {
    members.slice(1).forEach((member, i) => {
      this.link(members[i]!, member)
    })
  }

  unlink(a: MeshMember, b: MeshMember): void {
    a.links.delete(b.number)
    b.links.delete(a.number)
    this.dispatch(a, { kind: 'unlinked', neighbour: b.number })
    this.dispatch(b, { kind: 'unlinked', neighbour: a.number })
  }

  /** Sends a message from a scripted member. */
  send(from: MeshMember, to: MeshMember, message: MeshMessage | Uint8Array): void {
    const bytes = message instanceof Uint8Array ? message : encodeMesh(message)
    this.world.after(LINK_MS, () => this.#onMessage(to, from, bytes))
  }

  find(
    member: MeshMember,
    key: Uint8Array,
    wanted: 'value' | 'nodes' | 'providers' = 'value',
  ): number {
    const lookup = member.effects.length + 1_000
    this.dispatch(member, { kind: 'find', lookup, wanted, key })
    return lookup
  }

  put(member: MeshMember, key: Uint8Array, version = 1, isFinal = true): VerifiedItem {
    const item = fakeRecord(key, version, isFinal, FOREVER_MS)
    this.dispatch(member, { kind: 'put', lookup: 1, itemKind: 'record', key, item })
    return item
  }

  advance(ms: number): this {
    this.world.runs(ms)
    return this
  }

  result(member: MeshMember): LookupResult | undefined {
    const done = member.effects.filter((effect) => effect.kind === 'done')
    return done.at(-1)?.result
  }

  requestsTo(member: MeshMember): { readonly from: MeshMember; readonly request: MeshRequest }[] {
    return member.received.flatMap(({ from, message }) =>
      isRequest(message) ? [{ from, request: message }] : [],
    )
  }

  #onMessage(to: MeshMember, from: MeshMember, bytes: Uint8Array): void {
    if (!to.links.has(from.number)) {
      return
    }

    if (to.machine !== undefined) {
      return this.dispatch(to, { kind: 'message', neighbour: from.number, bytes })
    }

    const message = tryDecodeMesh(bytes)
    if (message === undefined) {
      throw new Error(`${from.name} sent a message that cannot be decoded`)
    }

    to.received.push({ from, message })
  }

  dispatch(member: MeshMember, input: MeshInput): void {
    const { machine } = member
    if (machine === undefined) {
      return
    }

    for (const effect of machine.receive(input, this.world.nowMs)) {
      member.effects.push(effect)

      if (effect.kind === 'send') {
        const to = member.links.get(effect.neighbour)
        if (to === undefined) {
          throw new Error(`${member.name} sends to an unknown neighbour`)
        }

        this.world.after(LINK_MS, () => this.#onMessage(to, member, effect.bytes))
      }

      if (effect.kind === 'verify') {
        const item = verifyFakeRecord(effect.key, effect.bytes, FOREVER_MS)
        this.world.after(VERIFY_MS, () =>
          this.dispatch(member, { kind: 'verified', task: effect.task, item }),
        )
      }

      if (effect.kind === 'drop') {
        this.drops.count(effect.reason)
      }
    }

    this.#setAlarm(member)
  }

  #setAlarm(member: MeshMember): void {
    const atMs = member.machine?.wakeAtMs
    if (atMs === undefined) {
      return
    }

    this.world.at(atMs, () => {
      const dueMs = member.machine?.wakeAtMs
      if (dueMs !== undefined && dueMs <= this.world.nowMs) {
        this.dispatch(member, { kind: 'wake' })
      }
    })
  }
}

export const KEY = nodeIdFromBits('1111111111111111')

/** Returns a chain of linked nodes, in which each node is nearer to `KEY` than the previous one. */
export function createChain(net: SmallMesh, count: number): MeshMember[] {
  const members = Array.from({ length: count }, (_, i) =>
    net.addNode(`node ${i}`, nodeIdFromBits('1'.repeat(i))),
  )
  net.chain(...members)
  return members
}

/** Answers the last request that a scripted member received. */
export function answerLastRequest(
  net: SmallMesh,
  member: MeshMember,
  answer: (token: number) => MeshAnswer,
): void {
  const { from, request } = net.requestsTo(member).at(-1)!
  net.send(member, from, answer(request.token))
}
