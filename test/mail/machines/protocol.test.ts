// Runs an outbox machine against the inbox machines of two devices, over paths that lose, repeat
// and reorder everything, while the machines restart from what they have stored.

import { describe, expect, it } from 'vitest'
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../protocol/core/base/units.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { Acknowledgement } from '../../../protocol/mail/envelope-content.ts'
import { InboxMachine } from '../../../protocol/mail/inbox/machine.ts'
import type {
  HeldPart,
  InboxInput,
  InboxMessage,
  InboxSequence,
} from '../../../protocol/mail/inbox/types.ts'
import { OutboxMachine } from '../../../protocol/mail/outbox/machine.ts'
import type {
  Batch,
  NewMessage,
  OutboxEffect,
  OutboxInput,
  OutboxMessage,
  SequenceRecord,
} from '../../../protocol/mail/outbox/types.ts'
import { OUTBOX_BYTES_MAX } from '../../../protocol/mail/outbox/types.ts'
import { cases } from '../../support/cases.ts'

const ADA = 'ada' as PeerId
const BOB = 'bob' as PeerId
const LAPTOP = 'laptop' as PeerId
const PHONE = 'phone' as PeerId
const dateMs = (nowMs: number) => nowMs

const SAVED_BY = {
  deleteSequence: 'saveSequence',
  deletePart: 'savePart',
  deleteMessage: 'saveMessage',
} as const

class Receiver {
  /** What this device's application does with each message. */
  outcome: 'handled' | 'refused' = 'handled'
  /** While this is set, the device is offline, and its mail waits here. */
  waitingMail: InboxInput[] | undefined
  readonly received: string[] = []
  readonly disk = {
    saveSequence: new Map<string, InboxSequence>(),
    savePart: new Map<string, HeldPart>(),
    saveMessage: new Map<string, InboxMessage>(),
  }
  machine = this.load()

  load(): InboxMachine {
    const { saveSequence, savePart, saveMessage } = structuredClone(this.disk)
    return new InboxMachine(
      {
        sequences: [...saveSequence.values()],
        parts: [...savePart.values()],
        messages: [...saveMessage.values()],
      },
      dateMs,
      (peer) => peer,
    )
  }
}

class Conversation {
  nowMs = DAY_MS
  lossRate = 0
  /** If false, the mailboxes accept envelopes but nobody reads them. */
  isArriving = true
  readonly receivers = new Map([LAPTOP, PHONE].map((id) => [id, new Receiver()]))
  readonly receipts = new Map<string, string[]>()
  readonly batches: Batch[] = []
  disk = {
    sequences: new Map<string, SequenceRecord>(),
    messages: new Map<string, OutboxMessage>(),
  }
  #outbox!: OutboxMachine
  #events: { readonly atMs: number; readonly run: () => void }[] = []
  #seed: number

  constructor(seed = 1) {
    this.#seed = seed
    this.restartSender()
  }

  readonly random = (): number => {
    this.#seed = (this.#seed * 48_271) % 2_147_483_647
    return this.#seed / 2_147_483_647
  }

  restartSender(): void {
    const { sequences, messages } = structuredClone(this.disk)
    const options = {
      random: this.random,
      newSecret: () => String(this.random()),
      toDateMs: dateMs,
    }
    this.#outbox = new OutboxMachine(
      { sequences: [...sequences.values()], messages: [...messages.values()] },
      options,
    )
    this.toSender({ kind: 'networkChanged' })
  }

  restartReceiver(device: PeerId): void {
    const receiver = this.receivers.get(device)!
    receiver.machine = receiver.load()
    this.#toReceiver(device, { kind: 'flush' })
  }

  /** Returns the function that brings the device back. */
  goOffline(device: PeerId): () => void {
    const receiver = this.receivers.get(device)!
    const waitingMail: InboxInput[] = []
    receiver.waitingMail = waitingMail

    return () => {
      receiver.waitingMail = undefined
      for (const input of waitingMail) {
        this.#toReceiver(device, input)
      }
    }
  }

  send(id: string, fields: Partial<NewMessage> = {}): void {
    this.receipts.set(id, [])
    const message: NewMessage = {
      id,
      to: BOB,
      userId: undefined,
      channel: 'mail',
      priority: 'normal',
      expiresAtMs: this.nowMs + DAY_MS,
      keepForNextLogin: false,
      bytes: 1,
      ...fields,
    }

    this.toSender({ kind: 'add', message })
  }

  toSender(input: OutboxInput): void {
    for (const effect of this.#outbox.receive(input, this.nowMs)) {
      this.#perform(structuredClone(effect))
    }
  }

  advance(ms: number): void {
    const untilMs = this.nowMs + ms

    for (let steps = 0; steps < 100_000; steps++) {
      const alarms = [...this.receivers].map(([device, { machine }]) => ({
        atMs: machine.wakeAtMs ?? Infinity,
        run: () => this.#toReceiver(device, { kind: 'wake' }),
      }))
      alarms.push({
        atMs: this.#outbox.wakeAtMs ?? Infinity,
        run: () => this.toSender({ kind: 'wake' }),
      })

      const next = [...this.#events, ...alarms].reduce((one, other) =>
        other.atMs < one.atMs ? other : one,
      )
      this.nowMs = Math.max(this.nowMs, Math.min(next.atMs, untilMs))

      if (next.atMs > untilMs) {
        return
      }

      this.#events = this.#events.filter((event) => event !== next)
      next.run()
    }

    throw new Error('the machines never come to rest')
  }

  get #listVersion(): string {
    return [...this.receivers.keys()].join()
  }

  #perform(effect: OutboxEffect): void {
    const outbox = this.#outbox
    const answer = (input: OutboxInput) =>
      this.#later(() => outbox === this.#outbox && this.toSender(input))

    if (effect.kind === 'saveMessage') {
      this.disk.messages.set(effect.message.id, effect.message)
    } else if (effect.kind === 'deleteMessage') {
      this.disk.messages.delete(effect.id)
    } else if (effect.kind === 'saveSequence') {
      this.disk.sequences.set(effect.record.id, effect.record)
    } else if (effect.kind === 'deleteSequence') {
      this.disk.sequences.delete(effect.id)
    } else if (effect.kind === 'receipt') {
      this.receipts.get(effect.message.id)?.push(effect.state)
    } else if (effect.kind === 'fetchAcks') {
      answer({ kind: 'acksFetched', isComplete: true })
    } else if (effect.kind === 'fetchDevices') {
      const devices = [...this.receivers.keys()]
      const listing = { devices, version: this.#listVersion, hadDevices: devices.length === 0 }
      answer({ kind: 'devicesFetched', sequenceId: effect.sequenceId, listing })
    } else if (effect.kind === 'put' && effect.batch.listVersion !== this.#listVersion) {
      const { sequenceId, device } = effect.batch
      answer({ kind: 'putEnded', sequenceId, device, outcome: { kind: 'devicesChanged' } })
    } else if (effect.kind === 'put') {
      const { sequenceId, device, headers } = effect.batch
      const isAnswered = this.random() >= this.lossRate
      this.#transmit(effect.batch)
      answer({
        kind: 'putEnded',
        sequenceId,
        device,
        outcome: isAnswered
          ? { kind: 'stored', through: headers.at(-1)!.number }
          : { kind: 'requestFailed', retryAfterMs: 0 },
      })
    }
  }

  #transmit(batch: Batch): void {
    this.batches.push(batch)
    for (const header of this.isArriving ? batch.headers : []) {
      const part = { header, index: 0, count: 1, bytes: new Uint8Array(1) }
      const arrivals = [
        { from: ADA, device: ADA, accessKey: undefined, storedAtMs: 0, part, isBlocked: false },
      ]
      this.#unreliably(() => this.#toReceiver(batch.device, { kind: 'arrived', arrivals }))
    }
  }

  #toReceiver(device: PeerId, input: InboxInput): void {
    const receiver = this.receivers.get(device)!
    const answers: InboxInput[] = []

    if (receiver.waitingMail !== undefined) {
      receiver.waitingMail.push(input)
      return
    }

    for (const effect of receiver.machine.receive(input, this.nowMs)) {
      if ('value' in effect) {
        receiver.disk[effect.kind].set(effect.key, structuredClone(effect.value) as never)
      } else if ('key' in effect) {
        receiver.disk[SAVED_BY[effect.kind]].delete(effect.key)
      } else if (effect.kind === 'deliver') {
        receiver.received.push(effect.message.id)
        answers.push({ kind: 'finished', message: effect.message, status: receiver.outcome })
      } else if (effect.kind === 'sendAck') {
        const { acknowledgement, sequence } = effect
        this.#unreliably(() =>
          this.toSender({
            kind: 'ackReceived',
            ...acknowledgement,
            ackKey: sequence.ackKey,
          }),
        )

        answers.push({ kind: 'ackAttemptEnded', from: ADA, ...acknowledgement, outcome: 'done' })
      }
    }

    for (const answer of answers) {
      this.#toReceiver(device, answer)
    }
  }

  #unreliably(run: () => void): void {
    if (this.random() >= this.lossRate) {
      this.#later(run)
    }

    if (this.random() < this.lossRate * (1 - this.lossRate)) {
      this.#later(run)
    }
  }

  #later(run: () => void): void {
    this.#events.push({ atMs: this.nowMs + Math.ceil(this.random() * 500), run })
  }
}

it.for(Array.from({ length: cases(100) }, (_, index) => index + 1))(
  'delivers once and in order, with a true outcome for each message (seed %i)',
  (seed) => {
    const conversation = new Conversation(seed)
    const pick = <Item>(items: readonly Item[]) =>
      items[Math.floor(conversation.random() * items.length)]!
    const longLived: string[] = []
    conversation.lossRate = 0.2

    for (let number = 0; number < 30; number++) {
      const ttlMs = pick([2_000, 20_000, DAY_MS, DAY_MS])
      const device = pick([LAPTOP, PHONE])
      conversation.send(String(number), { expiresAtMs: conversation.nowMs + ttlMs })
      longLived.push(...(ttlMs === DAY_MS ? [String(number)] : []))
      pick([
        () => conversation.restartSender(),
        () => conversation.restartReceiver(device),
        () =>
          conversation.toSender({
            kind: pick(['deviceDiscovered', 'resendNeeded'] as const),
            to: BOB,
            device,
          }),
        () => {},
      ])()

      conversation.advance(pick([0, 100, 3_000]))
    }

    // If a mailbox loses the last envelope, only a later message reveals the gap.
    conversation.lossRate = 0
    conversation.advance(HOUR_MS)
    conversation.send('30')
    conversation.advance(70 * DAY_MS)

    const all = [...conversation.receivers.values()]
    for (const { received, disk } of all) {
      expect(received).toEqual(
        [...new Set(received)].sort((one, other) => Number(one) - Number(other)),
      )
      expect(received).toEqual(expect.arrayContaining(longLived))
      expect(disk.savePart.size + disk.saveMessage.size).toBe(0)
    }

    for (const [id, states] of conversation.receipts) {
      const hasArrived = all.some(({ received }) => received.includes(id))
      const allowed = [hasArrived && 'delivered,handled', !longLived.includes(id) && 'expired']
      expect(allowed).toContain(states.join())
    }

    expect(conversation.disk.messages.size + conversation.disk.sequences.size).toBe(0)
  },
)

it('does not reuse numbers after the sender was restored from a backup', () => {
  const conversation = new Conversation()
  conversation.send('first')
  conversation.advance(HOUR_MS)
  const backup = structuredClone(conversation.disk)
  conversation.send('second')
  conversation.advance(HOUR_MS)

  conversation.disk = backup
  conversation.restartSender()
  conversation.send('third')
  conversation.advance(HOUR_MS)

  expect(conversation.receivers.get(PHONE)?.received).toEqual(['first', 'second', 'third'])
})

it('lets the keys that a removed device may know acknowledge only earlier mail', () => {
  const conversation = new Conversation()
  conversation.lossRate = 1
  conversation.send('before')
  conversation.advance(HOUR_MS)
  const stolen = conversation.batches.flatMap(({ headers }) => headers)

  conversation.receivers.delete(PHONE)
  conversation.advance(12 * HOUR_MS)
  conversation.send('after')

  for (const { sequenceId, ackKey } of stolen) {
    const ranges = [{ through: Number.MAX_SAFE_INTEGER, status: 'delivered' }] as const
    conversation.toSender({
      kind: 'ackReceived',
      sequenceId,
      ackKey,
      ranges,
      revision: 1,
      hasGap: false,
    })
  }

  expect([...conversation.receipts.values()]).toEqual([['delivered'], []])
})

it('refuses a message rather than drop an unconfirmed one when the outbox is full', () => {
  const conversation = new Conversation()
  conversation.send('huge', { bytes: OUTBOX_BYTES_MAX })
  conversation.send('refused')
  conversation.advance(HOUR_MS)

  expect([...conversation.receipts.values()]).toEqual([['delivered', 'handled'], ['failed']])
})

describe('a message that the phone refuses', () => {
  function sendWhileOffline(device: PeerId) {
    const conversation = new Conversation()
    conversation.receivers.get(PHONE)!.outcome = 'refused'
    const comeBack = conversation.goOffline(device)

    conversation.send('message')
    conversation.advance(HOUR_MS)
    conversation.restartSender()

    return { conversation, comeBack, receipts: conversation.receipts.get('message') }
  }

  it.for([LAPTOP, PHONE])('is handled by the laptop, if the %s answers last', (device) => {
    const { conversation, comeBack, receipts } = sendWhileOffline(device)

    comeBack()
    conversation.advance(30 * DAY_MS)

    expect(receipts).toEqual(['delivered', 'handled'])
    expect(conversation.disk.messages.size).toBe(0)
  })

  it('fails once the laptop has refused it too', () => {
    const { conversation, comeBack, receipts } = sendWhileOffline(LAPTOP)
    expect(receipts).toEqual([])

    conversation.receivers.get(LAPTOP)!.outcome = 'refused'
    comeBack()
    conversation.advance(MINUTE_MS)

    expect(receipts).toEqual(['failed'])
    expect(conversation.disk.messages.size).toBe(0)
  })

  it('expires if the laptop never answers, because it may have handled it', () => {
    const { conversation, receipts } = sendWhileOffline(LAPTOP)

    conversation.advance(30 * DAY_MS)

    expect(receipts).toEqual(['expired'])
    expect(conversation.disk.messages.size).toBe(0)
  })

  it('reaches a laptop that the sender did not know yet', () => {
    const conversation = new Conversation()
    const laptop = conversation.receivers.get(LAPTOP)!
    conversation.receivers.delete(LAPTOP)
    conversation.send('first')
    conversation.advance(10_000)

    conversation.receivers.set(LAPTOP, laptop)
    conversation.receivers.get(PHONE)!.outcome = 'refused'
    conversation.send('second')
    conversation.advance(HOUR_MS)

    expect(conversation.receipts.get('second')).toEqual(['delivered', 'handled'])
  })
})

it('does not report `failed` if a device has got the message, and signs out without answering', () => {
  const conversation = new Conversation()
  conversation.receivers.delete(PHONE)
  conversation.send('first')
  conversation.advance(10_000)

  conversation.isArriving = false
  conversation.lossRate = 1
  conversation.send('unanswered')
  conversation.receivers.clear()
  conversation.send('never sent')
  conversation.advance(MINUTE_MS)

  expect(conversation.receipts.get('unanswered')).toEqual(['expired'])
  expect(conversation.receipts.get('never sent')).toEqual(['failed'])
})

/** Returns a conversation in which nothing arrives, after a hundred messages have been put. */
function withBacklog() {
  const conversation = new Conversation()
  conversation.receivers.delete(PHONE)
  conversation.isArriving = false

  for (let number = 0; number < 100; number++) {
    conversation.send(String(number))
  }

  conversation.advance(HOUR_MS)
  return conversation
}

function acknowledge(batch: Batch, fields: Partial<Acknowledgement>): OutboxInput {
  const { sequenceId, ackKey } = batch.headers[0]!
  const empty = { revision: 1, hasGap: false, ranges: [] }
  return { kind: 'ackReceived', sequenceId, ackKey, ...empty, ...fields }
}

it.for(['gap', 'lost', 'new device'] as const)(
  'repeats a backlog only a few times for a recipient that keeps sending: %s',
  (claim) => {
    const conversation = withBacklog()
    const first = conversation.batches[0]!

    for (let round = 0; round < 100; round++) {
      const invented = `device ${round}` as PeerId
      if (claim === 'new device') {
        conversation.receivers.clear()
        conversation.receivers.set(invented, new Receiver())
      }

      const inputs = {
        gap: acknowledge(first, { hasGap: true }),
        lost: { kind: 'resendNeeded', to: BOB, device: LAPTOP },
        'new device': { kind: 'deviceDiscovered', to: BOB, device: invented },
      } as const

      conversation.toSender(inputs[claim])
      conversation.advance(6 * MINUTE_MS)
    }

    expect(conversation.batches.flatMap(({ headers }) => headers).length).toBeLessThan(2_000)
  },
)

it('does not let a removed device confirm a message that its mailbox has refused', () => {
  const conversation = withBacklog()
  const stolen = conversation.batches[0]!

  conversation.receivers.delete(LAPTOP)
  conversation.receivers.set(PHONE, new Receiver())
  conversation.send('after')
  conversation.advance(MINUTE_MS)
  const ranges = [{ through: Number.MAX_SAFE_INTEGER, status: 'handled' }] as const
  conversation.toSender(acknowledge(stolen, { ranges }))

  expect(conversation.receipts.get('99')).toEqual(['delivered', 'handled'])
  expect(conversation.receipts.get('after')).toEqual([])
})

it("confirms a message whose put was in flight when another device's removal was seen", () => {
  const conversation = new Conversation()
  conversation.send('first')
  conversation.advance(MINUTE_MS)
  const { sequenceId } = conversation.batches[0]!

  conversation.receivers.delete(LAPTOP)
  conversation.send('second')
  const listing = { devices: [PHONE], version: PHONE, hadDevices: true }
  conversation.toSender({ kind: 'devicesFetched', sequenceId, listing })
  conversation.advance(HOUR_MS)

  expect(conversation.receipts.get('second')).toEqual(['delivered', 'handled'])
})
