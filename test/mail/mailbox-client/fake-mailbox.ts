// Connects a mailbox client to a scripted mailbox that can send any frame. `MailboxScenario` also
// checks the client's invariants.

import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { packMessages } from '../../../protocol/core/wire/batch.ts'
import { FRAME } from '../../../protocol/core/wire/frame-registry.ts'
import { decode } from '../../../protocol/core/wire/frames.ts'
import {
  CURSOR_BYTES,
  type EnvelopeFrame,
  encodeMail,
  type HelloFrame,
  type MailFrame,
} from '../../../protocol/mail/frames.ts'
import type { ReceivedEnvelope } from '../../../protocol/mail/mailbox-client.ts'
import { SocketScenario } from '../../core/reconnecting-socket/fake-edge.ts'
import { decodeMail } from '../wire/decode.ts'
import type { MailboxClientConfig, MailboxClientEffect, MailboxClientInput } from './host.ts'
import { MailboxClientMachine } from './host.ts'

export const READY: MailFrame = {
  kind: 'ready',
  version: 1,
  keepAliveMs: 10_000,
  stored: 3,
  oneTimeLeft: 50,
}

export const idOf = (number: number) => {
  const id = new Uint8Array(16)
  new DataView(id.buffer).setUint32(0, number)
  return id
}
export const numberOf = (id: Uint8Array) => new DataView(id.buffer, id.byteOffset).getUint32(0)

export function envelopeFrame(number: number, fields: Partial<EnvelopeFrame> = {}): EnvelopeFrame {
  return {
    kind: 'envelope',
    id: idOf(number),
    priority: 'normal',
    storedAtMs: 472_222,
    cursor: new Uint8Array(CURSOR_BYTES),
    envelope: new Uint8Array(100),
    ...fields,
  }
}

export class MailboxScenario extends SocketScenario<
  MailboxClientMachine,
  MailboxClientInput,
  MailboxClientEffect
> {
  /** The numbers of the envelopes that were delivered to the host, grouped by WebSocket message. */
  readonly handed: number[][] = []
  readonly envelopes: ReceivedEnvelope[] = []
  /** The envelope numbers in each `ack` frame. */
  readonly acked: number[][] = []
  /** The tokens of the requests in each message, and their responses. */
  readonly asked: number[][] = []
  readonly answers: [token: number, kind: string | undefined][] = []
  passWanted = 0
  hello: HelloFrame | undefined
  /** Whether the newest socket has received `ready`. */
  #ready = false
  #ended = false
  /** Ids of the envelopes that the machine has delivered. It must not deliver any of them twice. */
  readonly #known = new Set<string>()

  constructor(config: Partial<MailboxClientConfig> = {}) {
    super(new MailboxClientMachine({ random: () => 0.5, ...config }))
  }

  isReady(): this {
    return this.says(READY)
  }

  /** Sends each frame in its own message. */
  says(...frames: MailFrame[]): this {
    for (const frame of frames) {
      this.sends(encodeMail(frame))
    }

    return this
  }

  saysTogether(...frames: MailFrame[]): this {
    const messages = packMessages(frames.map(encodeMail))
    if (messages.length !== 1) {
      throw new Error('the frames do not fit in one message')
    }

    return this.sends(messages[0] as Uint8Array)
  }

  /** Acknowledges the envelopes in a single turn of the event loop. */
  takes(...numbers: number[]): this {
    for (const number of numbers) {
      this.dispatch({ kind: 'ack', ids: [idOf(number)] })
    }

    return this.dispatch({ kind: 'endOfTurn' })
  }

  protected override onEffect(effect: MailboxClientEffect): void {
    if (this.#ended) {
      throw new Error(`the machine emitted ${effect.kind} after it had ended`)
    }

    switch (effect.kind) {
      case 'openSocket':
        this.#ready = false
        this.hello = effect.hello
        return
      case 'closeSocket':
        if (effect.socket !== this.socket) {
          throw new Error('the machine closed a socket twice')
        }
        return
      case 'sendMessage':
        return this.#said(effect.socket, effect.message)
      case 'ready':
        this.#ready = true
        return this.#record(`ready ${effect.stored} ${effect.oneTimeLeft}`)
      case 'envelopes':
        return this.#given(effect.envelopes)
      case 'prekeysLeft':
        return this.#record(`prekeysLeft ${effect.left}`)
      case 'drop':
        return this.#record(`drop ${effect.reason}`)
      case 'ended':
        this.#ended = true
        return this.#record(`ended ${effect.reason}`)
    }
  }

  #record(what: string): void {
    this.events.push(what)
  }

  #said(socket: number, message: Uint8Array): void {
    if (socket !== this.socket || this.closed.includes(socket)) {
      throw new Error('the machine sent a message on a closed socket')
    }

    if (!this.#ready) {
      throw new Error('the machine sent a message before the mailbox was ready')
    }

    if (message[0] === FRAME.passWanted) {
      decode(message)
      this.passWanted++
      return
    }

    const frame = decodeMail(message)
    if (frame.kind !== 'ack' || frame.ids.length === 0) {
      throw new Error(`expected an ack frame with ids, but got ${frame.kind}`)
    }

    this.acked.push(frame.ids.map(numberOf))
  }

  #given(envelopes: readonly ReceivedEnvelope[]): void {
    if (envelopes.length === 0) {
      throw new Error('the machine delivered an empty list of envelopes')
    }

    for (const { id } of envelopes) {
      const key = toBase64url(id)
      if (this.#known.has(key)) {
        throw new Error(`envelope ${numberOf(id)} was delivered twice`)
      }

      this.#known.add(key)
    }

    this.envelopes.push(...envelopes)
    this.handed.push(envelopes.map(({ id }) => numberOf(id)))
  }
}
