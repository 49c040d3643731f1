// Passes received messages to this tab's channels, each once and in order.
//
// The *leader* is the one tab of this device that stores mail. It announces each message to all
// tabs, and keeps it until one of them reports it as `handled` or `refused`. A message is
// *unclaimed* while its channel has no listener.
//
// A message from our own identity is a copy of one that another of our devices has sent with
// `copyToSelf`. It contains the recipient and the original message.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import * as t from '../../protocol/core/base/codec.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { readFlags } from '../../protocol/core/channels/messages.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { OWN_COPY } from '../../protocol/mail/envelope-content.ts'
import { type Handling, type LinkedMessage, UNACKNOWLEDGED } from '../core/internals.ts'
import type { TabContext } from './tab-context.ts'
import type { ReceivedMessage } from './tab-messages.ts'

/** How many messages a tab remembers, because a new leader repeats the latest ones. */
const RECENT_MAX = 4_096

type Outcome = 'handled' | 'refused'

type MessageRef = Pick<ReceivedMessage, 'from' | 'id'>

interface UnclaimedMessage extends MessageRef {
  withdraw(): void
}

const messageKey = ({ from, id }: MessageRef) => `${from} ${id}`

export class Deliveries {
  readonly #context: TabContext
  readonly #recentMessages = new BoundedMap<string, Promise<Outcome>>(RECENT_MAX)
  /**
   * The stored messages that the application has not handled or refused yet. One can wait for a
   * listener long enough to be evicted from `#recentMessages`, so this map has no size limit.
   */
  readonly #pendingOutcomes = new Map<string, Promise<Outcome>>()
  /** The stored messages that are waiting for a listener in this tab. */
  readonly #unclaimed = new Map<string, UnclaimedMessage>()
  readonly #ownCopyQueue = new SerialQueue()

  constructor(context: TabContext) {
    this.#context = context
  }

  deliver(message: ReceivedMessage): void {
    const { from, id, isStored } = message
    const key = messageKey(message)

    // A new leader repeats messages, which must reach the application only once.
    const earlier = this.#pendingOutcomes.get(key) ?? this.#recentMessages.get(key)
    const outcome = earlier ?? this.#emit(message)
    this.#recentMessages.set(key, outcome)

    if (isStored) {
      this.#pendingOutcomes.set(key, outcome)
      void outcome.then((status) => {
        this.#pendingOutcomes.delete(key)
        this.#recentMessages.set(key, outcome) // It may have been evicted while it waited.
        this.#context.toLeader({ kind: 'messageFinished', from, id, status })
      })
    }

    // A leader that repeats a message may not know yet that it is unclaimed here.
    if (this.#unclaimed.has(key)) {
      this.reportUnclaimed([message])
    }
  }

  /**
   * Tells the leader which messages have no listener here, so that later mail need not wait behind
   * them. The inbox may eventually refuse such messages to make room. A tab that listens on no
   * channel at all therefore reports nothing, so that it never causes mail to be refused.
   */
  reportUnclaimed(messages: Iterable<MessageRef> = this.#unclaimed.values()): void {
    const { port, toLeader } = this.#context
    if (port.channelsWithListener('message').length === 0) {
      return
    }

    for (const { from, id } of messages) {
      toLeader({ kind: 'messageUnclaimed', from, id })
    }
  }

  /** Refuses a message if it is still waiting for a listener. */
  evict(message: MessageRef): void {
    this.#unclaimed.get(messageKey(message))?.withdraw()
  }

  /**
   * Handles a message that came directly over a link, without passing through the inbox. It is
   * shared with our other tabs if the sender meant it for all of them. Resolves to the callbacks
   * for delivering it here, which send a `handled` receipt if the sender wants one.
   */
  async receiveDirect(message: LinkedMessage): Promise<Handling> {
    const { from, endpoint, data, via, handling } = message
    const { tabs, userLookups, links } = this.#context
    const peer = from.id as PeerId
    const id = toBase64url(message.id)
    const flags = readFlags(message.id)

    // The room has told us the sender's user id, but only a directory lookup stores it on this
    // device. We look it up now, so that we can reply to that user later while offline.
    if (from.userId !== undefined) {
      void userLookups.tryFindUserId(peer)
    }

    if (flags.isForAllEndpoints) {
      // The sender's previous message may have arrived in another tab. To keep the order, we first
      // receive whatever the other tabs have posted.
      await tabs.drain()
      tabs.post({
        kind: 'deliver',
        message: { from: peer, userId: from.userId, id, data, via, isStored: false },
      })
    }

    return observeOutcome(handling, (status) => {
      if (status === 'handled' && flags.wantsReceipt) {
        links.send(endpoint, { kind: 'handled', id })
      }
    })
  }

  /** Keeps track of a stored message for as long as it has no listener. */
  #createStoredHandling({ from, id }: MessageRef): Handling {
    const key = messageKey({ from, id })
    const forget = () => this.#unclaimed.delete(key)
    const onNoListener = (withdraw: () => void) => {
      this.#unclaimed.set(key, { from, id, withdraw })
      this.reportUnclaimed([{ from, id }])
    }

    return { isStored: true, onNoListener, accept: forget, refuse: forget, finish: forget }
  }

  /** Passes a message to its channel, and resolves when it has been handled or refused. */
  async #emit(message: ReceivedMessage): Promise<Outcome> {
    const { userId, data, via, isStored } = message
    const { host, port, userLookups } = this.#context
    const from = { id: message.from, userId }

    const outcome = Promise.withResolvers<Outcome>()
    const baseHandling = isStored ? this.#createStoredHandling(message) : UNACKNOWLEDGED
    const handling = observeOutcome(baseHandling, outcome.resolve)

    const isOwnCopy = from.id === host.self.id
    if (!isOwnCopy) {
      port.deliver({ from }, data, via, handling)
      return outcome.promise
    }

    const copy = t.tryDecode(OWN_COPY, data)
    if (copy === undefined) {
      return 'refused'
    }

    // The queue keeps own copies in order while their recipients are looked up.
    await this.#ownCopyQueue.run(async () => {
      const to = { id: copy.to, userId: copy.userId ?? (await userLookups.tryFindUserId(copy.to)) }
      port.deliver({ from, to }, copy.original, via, handling)
    })

    return outcome.promise
  }
}

/**
 * Wraps a message's callbacks, and reports its outcome to `onOutcome`. A message that is finished
 * while it still waits for a listener does not count as handled.
 */
function observeOutcome(inner: Handling, onOutcome: (status: Outcome) => void): Handling {
  let isWithListener = false

  return {
    ...inner,
    accept() {
      isWithListener = true
      inner.accept()
    },
    refuse(reason) {
      onOutcome('refused')
      inner.refuse(reason)
    },
    finish() {
      if (isWithListener) {
        onOutcome('handled')
      }

      inner.finish()
    },
  }
}
