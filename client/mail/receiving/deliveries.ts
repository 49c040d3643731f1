// Passes received messages to this tab's channels, each once and in order.
//
// The leader keeps a message in the inbox, and offers it to all tabs until one reports it as
// `handled` or `refused`. A message that one tab merely shows to the others is not stored, and
// nobody waits for its outcome.

import { BoundedMap } from '../../../protocol/core/base/containers/bounded-map.ts'
import * as t from '../../../protocol/core/base/formats/codec.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { OWN_COPY } from '../../../protocol/mail/envelope-content.ts'
import type { Handling } from '../../host/index.ts'
import type { TabContext } from '../context.ts'
import type { ReceivedMail } from '../tabs/messages.ts'

/** How many messages a tab remembers, because a new leader repeats the latest ones. */
const RECENT_MAX = 4_096

type Outcome = 'handled' | 'refused'
type MessageRef = Pick<ReceivedMail, 'from' | 'id'>

/** A message that we have passed to its channel. */
interface Delivery extends MessageRef {
  readonly outcome: PromiseWithResolvers<Outcome>
  /** Set while the message is unclaimed. It makes the channel give the message up and refuse it. */
  refuseUnclaimed?: (() => void) | undefined
}

const messageKey = ({ from, id }: MessageRef) => `${from} ${id}`
const isUnclaimed = (delivery: Delivery) => delivery.refuseUnclaimed !== undefined

export class Deliveries {
  readonly #context: TabContext
  /** The stored messages that have no outcome yet. The size of the inbox limits their number. */
  readonly #unfinished = new Map<string, Delivery>()
  /** The latest of all other messages, which we keep only to recognise repeats. */
  readonly #recent = new BoundedMap<string, Delivery>(RECENT_MAX)
  readonly #ownCopyQueue = new SerialQueue()
  /** True once we have been offered the inbox's oldest message, and so hear all that follow it. */
  #hasCaughtUp = false

  constructor(context: TabContext) {
    this.#context = context
  }

  deliver(message: ReceivedMail): void {
    const { from, id, isStored, followsUnfinished } = message

    // A tab that has just opened may hear of new mail before the leader has repeated the older mail
    // for it. We skip the new mail, since the leader repeats that too, in its turn.
    if (isStored && !this.#hasCaughtUp) {
      if (followsUnfinished) {
        return
      }

      this.#hasCaughtUp = true
    }

    const key = messageKey(message)
    const earlier = this.#unfinished.get(key) ?? this.#recent.get(key)
    const delivery = earlier ?? { from, id, outcome: Promise.withResolvers() }

    // The leader needs the outcome each time it offers a message, even if that is a repeat.
    if (isStored) {
      void this.#keepUntilFinished(key, delivery).then((status) =>
        this.#context.toLeader({ kind: 'messageFinished', from, id, status }),
      )
    } else {
      this.#recent.set(key, delivery)
    }

    if (earlier === undefined) {
      void this.#passToChannel(message, delivery)
    } else {
      // A repeat may come from a new leader, which does not know yet if the message is unclaimed.
      this.reportUnclaimed([earlier])
    }
  }

  /** Tells the leader which of these messages are unclaimed. */
  reportUnclaimed(deliveries: Iterable<Delivery> = this.#unfinished.values()): void {
    const { channels, toLeader } = this.#context
    const unclaimed = [...deliveries].filter(isUnclaimed)
    if (unclaimed.length === 0) {
      return
    }

    // An application that listens on no channel at all may still be adding its listeners.
    const mayBeStarting = channels.channelsWithListener('message').length === 0
    if (mayBeStarting) {
      return
    }

    for (const { from, id } of unclaimed) {
      toLeader({ kind: 'messageUnclaimed', from, id })
    }
  }

  refuseIfUnclaimed(message: MessageRef): void {
    this.#unfinished.get(messageKey(message))?.refuseUnclaimed?.()
  }

  async #keepUntilFinished(key: string, delivery: Delivery): Promise<Outcome> {
    this.#unfinished.set(key, delivery)
    const outcome = await delivery.outcome.promise

    this.#unfinished.delete(key)
    this.#recent.set(key, delivery)

    return outcome
  }

  async #passToChannel(message: ReceivedMail, delivery: Delivery): Promise<void> {
    const { host, channels, userLookups } = this.#context
    const { userId, data, via } = message
    const from = { id: message.from, userId }
    const handling = this.#createHandling(message, delivery)

    if (from.id !== host.self.id) {
      channels.deliver({ from }, data, via, handling)
      return
    }

    // A message from our own identity is a copy of one that we have sent with `copyToSelf`. It
    // contains the recipient and the original message.
    const copy = t.tryDecode(OWN_COPY, data)
    if (copy === undefined) {
      host.report.dropped('malformed')
      delivery.outcome.resolve('refused')
      return
    }

    // The queue keeps these copies in order while their recipients are looked up.
    await this.#ownCopyQueue.run(async () => {
      const to = { id: copy.to, userId: copy.userId ?? (await userLookups.tryFindUserId(copy.to)) }
      channels.deliver({ from, to }, copy.original, via, handling)
    })
  }

  /** Returns the callbacks through which the channel tells us what becomes of a message. */
  #createHandling({ isStored }: ReceivedMail, delivery: Delivery): Handling {
    let hasReachedListener = false

    const onNoListener = (refuse: () => void) => {
      delivery.refuseUnclaimed = refuse
      this.reportUnclaimed([delivery])
    }

    return {
      ...(isStored && { isStored, onNoListener }),
      accept() {
        hasReachedListener = true
        delivery.refuseUnclaimed = undefined
      },
      reject() {
        delivery.outcome.resolve('refused')
        delivery.refuseUnclaimed = undefined
      },
      finish() {
        // A channel without a listener also calls `finish`, so that a message that has to wait does
        // not block its connection. That message has no outcome yet.
        if (hasReachedListener) {
          delivery.outcome.resolve('handled')
        }

        delivery.refuseUnclaimed = undefined
      },
    }
  }
}
