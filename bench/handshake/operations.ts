// Performs the cryptography of two peers: first handshakes, then record encryption. The work is split into stages, so that each peer can be
// timed separately. Each stage processes a whole batch. This file runs both in Node and in a browser page.

import type { Suite } from '../../protocol/core/crypto/suite.ts'
import type { Identity } from '../../protocol/core/identity/keys.ts'
import type { Initiator } from '../../protocol/core/session/handshake/initiator.ts'
import type { Responder } from '../../protocol/core/session/handshake/responder.ts'
import type { Session } from '../../protocol/core/session/handshake/session.ts'
import { RecordLayer } from '../../protocol/core/session/records/record-layer.ts'
import { dial, identityNo, listen, NOW } from '../../test/core/session/handshake/peer-pair.ts'

/** Each operation is one side's complete work, and becomes one row of the results. */
export const OPERATIONS = ['initiator', 'responder', 'seal-1k', 'open-1k', 'seal-32k', 'open-32k'] as const
export type Operation = (typeof OPERATIONS)[number]

/** Returns true for operations on records. They are cheap, so a batch has more of them. */
export const isOfRecords = (operation: Operation) => /^(?:seal|open)-/.test(operation)

/** The stages, in the order in which they must run, and the operation that each belongs to. */
export const STAGES = {
  dial: 'initiator',
  answer: 'responder',
  confirm: 'initiator',
  accept: 'responder',
  seal1: 'seal-1k',
  open1: 'open-1k',
  seal32: 'seal-32k',
  open32: 'open-32k',
} as const satisfies Record<string, Operation>
export type Stage = keyof typeof STAGES

export const STAGE_NAMES = Object.keys(STAGES) as Stage[]

/** The state of one handshake between its stages. */
interface Meeting {
  initiator?: Initiator
  responder?: Responder
  m2?: Uint8Array
  m3?: Uint8Array
  alices?: Session
  bobs?: Session
}

/** The suites of the two peers. The initiator seals records, and the responder opens them. */
export interface Sides {
  readonly initiator: Suite
  readonly responder: Suite
}

const CONTROL = { path: 0, lane: 0, ordered: true } as const
const KIB = 1_024

export class Work {
  readonly #sides: Sides
  readonly #alice: Identity
  readonly #bob: Identity
  #meetings: Meeting[] = []
  #layers: { readonly alice: RecordLayer; readonly bob: RecordLayer } | undefined
  #records: Uint8Array[] = []

  private constructor(sides: Sides, alice: Identity, bob: Identity) {
    this.#sides = sides
    this.#alice = alice
    this.#bob = bob
  }

  static async begin(sides: Sides): Promise<Work> {
    return new Work(sides, await identityNo(sides.initiator, 1), await identityNo(sides.responder, 2))
  }

  async run(stage: Stage, times: number): Promise<void> {
    if (stage === 'dial') this.#meetings = Array.from({ length: times }, () => ({}))
    if (stage === 'seal1') return this.#seal(times, KIB)
    if (stage === 'seal32') return this.#seal(times, 32 * KIB)
    if (stage === 'open1' || stage === 'open32') return this.#open()
    for (const meeting of this.#meetings) await this.#meet(stage, meeting)
  }

  async #meet(stage: Stage, meeting: Meeting): Promise<void> {
    const { initiator: ours, responder: theirs } = this.#sides
    if (stage === 'dial') meeting.initiator = await dial(ours, this.#alice, this.#bob)
    if (stage === 'answer') {
      meeting.responder = await listen(theirs, this.#bob)
      meeting.m2 = done(await meeting.responder.receive(meeting.initiator!.m1), 'answer').m2
    }
    if (stage === 'confirm') {
      const { m3, session } = done(await meeting.initiator!.receive(meeting.m2!), 'established')
      meeting.m3 = m3
      meeting.alices = session
    }
    if (stage === 'accept')
      meeting.bobs = done(await meeting.responder!.receive(meeting.m3!), 'established').session
  }

  async #seal(times: number, bytes: number): Promise<void> {
    const [{ alices, bobs }] = this.#meetings as [Meeting]
    this.#layers ??= {
      alice: new RecordLayer(this.#sides.initiator, alices!),
      bob: new RecordLayer(this.#sides.responder, bobs!),
    }
    const { alice } = this.#layers
    const body = new Uint8Array(bytes).fill(7)
    this.#records = []
    for (let i = 0; i < times; i++) this.#records.push(await alice.seal(CONTROL, 'data', body, NOW))
  }

  async #open(): Promise<void> {
    for (const record of this.#records) done(await this.#layers!.bob.open(CONTROL, record, NOW), 'opened')
  }
}

/** Returns the result of a successful operation. Throws otherwise, so that a failure is never timed. */
function done<Answer extends { readonly kind: string }, Kind extends Answer['kind']>(
  answer: Answer,
  kind: Kind,
): Extract<Answer, { readonly kind: Kind }> {
  if (answer.kind !== kind) throw new Error(`expected the result ${kind}, but got ${answer.kind}`)
  return answer as Extract<Answer, { readonly kind: Kind }>
}
