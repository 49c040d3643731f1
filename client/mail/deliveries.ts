// Passes received messages and receipts to this tab's channels, each once and in order. A *receipt*
// says what became of a message that we have sent.
//
// The *leader* is the one tab of this device that stores mail. It announces each message to all
// tabs, and keeps it until one reports its *fate*, which is `handled` or `refused`. A message is
// *unheard* while its channel has no listener.
//
// With the option `copyToSelf`, a sender also mails an *own copy* to its other devices. That is a
// message to its own identity, which contains the recipient and the original message.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import * as t from '../../protocol/core/base/codec.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { SerialQueue, sleep } from '../../protocol/core/base/promises.ts'
import { readFlags } from '../../protocol/core/channels/messages.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { OWN_COPY } from '../../protocol/mail/envelope-content.ts'
import type { ChannelReceipt } from '../../protocol/mail/routing.ts'
import type { FeatureHost } from '../core/index.ts'
import {
  type Handling,
  type LinkedMessage,
  type RouterPort,
  UNACKNOWLEDGED,
} from '../core/internals.ts'
import { OrderedTasks } from './ordered-tasks.ts'
import type { TabLinks } from './tab-links.ts'
import type { ReceivedMessage, ToLeader } from './tab-messages.ts'
import type { MailTabs } from './tabs.ts'
import type { UserLookups } from './user-lookups.ts'

/** How many messages and receipts a tab remembers, because a new leader repeats the latest ones. */
const RECENT_MAX = 4_096

export interface TabContext {
  readonly host: FeatureHost
  readonly port: RouterPort
  readonly users: UserLookups
  readonly tabs: MailTabs
  readonly links: TabLinks
  toLeader(message: ToLeader): void
}

type Fate = 'handled' | 'refused'

type MessageRef = Pick<ReceivedMessage, 'from' | 'id'>

interface UnheardMessage extends MessageRef {
  withdraw(): void
}

const messageKey = ({ from, id }: MessageRef) => `${from} ${id}`

export class Deliveries {
  readonly #context: TabContext
  readonly #recentMessages = new BoundedMap<string, Promise<Fate>>(RECENT_MAX)
  /**
   * The stored messages that the application has not handled or refused yet. One can wait for a
   * listener long enough to be evicted from `#recentMessages`, so this map has no size limit.
   */
  readonly #pendingFates = new Map<string, Promise<Fate>>()
  readonly #recentReceipts = new BoundedMap<string, true>(RECENT_MAX)
  /** The stored messages that are waiting for a listener in this tab. */
  readonly #unheard = new Map<string, UnheardMessage>()
  /** The receipts that are waiting for their turn in `#receiptQueues`. */
  readonly #queuedReceipts = new Set<string>()
  readonly #receiptQueues = new OrderedTasks()
  readonly #ownCopyQueue = new SerialQueue()

  constructor(context: TabContext) {
    this.#context = context
  }

  deliver(message: ReceivedMessage): void {
    const { from, id, isStored } = message
    const key = messageKey(message)

    // A new leader repeats messages, which must reach the application only once.
    const earlier = this.#pendingFates.get(key) ?? this.#recentMessages.get(key)
    const outcome = earlier ?? this.#emit(message)
    this.#recentMessages.set(key, outcome)

    if (isStored) {
      this.#pendingFates.set(key, outcome)
      void outcome.then((fate) => {
        this.#pendingFates.delete(key)
        this.#recentMessages.set(key, outcome) // It may have been evicted while it waited.
        this.#context.toLeader({ kind: 'finished', from, id, fate })
      })
    }

    // A leader that repeats a message may not know yet that it is unheard here.
    if (this.#unheard.has(key)) {
      this.reportUnheard([message])
    }
  }

  /**
   * Tells the leader which messages have no listener here, so that later mail need not wait behind
   * them. The inbox may eventually refuse such messages to make room. A tab that listens on no
   * channel at all therefore reports nothing, so that it never causes mail to be refused.
   */
  reportUnheard(messages: Iterable<MessageRef> = this.#unheard.values()): void {
    const { port, toLeader } = this.#context
    if (port.channelsWithListener('message').length === 0) {
      return
    }

    for (const { from, id } of messages) {
      toLeader({ kind: 'unheard', from, id })
    }
  }

  /** Refuses a message if it is still waiting for a listener. */
  withdraw(message: MessageRef): void {
    this.#unheard.get(messageKey(message))?.withdraw()
  }

  /**
   * Handles a message that came directly over a link, without passing through the inbox. It is
   * shared with our other tabs if the sender meant it for all of them. Resolves to the callbacks
   * for delivering it here, which send a `handled` receipt if the sender wants one.
   */
  async receiveDirect(message: LinkedMessage): Promise<Handling> {
    const { from, endpoint, data, via, handling } = message
    const { tabs, users, links } = this.#context
    const peer = from.id as PeerId
    const id = toBase64url(message.id)
    const flags = readFlags(message.id)

    // The room has told us the sender's user id, but only a directory lookup stores it on this
    // device. We look it up now, so that we can reply to that user later while offline.
    if (from.userId !== undefined) {
      void users.tryFindUserId(peer)
    }

    if (flags.isForAllEndpoints) {
      // The sender's previous message may have arrived in another tab. To keep the order, we first
      // receive whatever the other tabs have posted.
      await tabs.drain()
      tabs.post({
        kind: 'received',
        message: { from: peer, userId: from.userId, id, data, via, isStored: false },
      })
    }

    return observeFate(handling, (fate) => {
      if (fate === 'handled' && flags.wantsReceipt) {
        links.send(endpoint, { kind: 'handled', id })
      }
    })
  }

  /** Asks the leader for the stored receipts of the channels that have a listener. */
  requestReceipts(): void {
    for (const channel of this.#context.port.channelsWithListener('receipt')) {
      this.#context.toLeader({ kind: 'listening', channel })
    }
  }

  /** Emits a receipt once. Without a listener, it stays with the leader until there is one. */
  report(receipt: ChannelReceipt): void {
    const { host, port, users } = this.#context
    const { id, to, state, channel } = receipt
    const key = receiptKey(id, state)
    const isListening = () =>
      !host.signal.aborted && port.channelsWithListener('receipt').includes(channel)

    const isForOwnCopy = to === host.self.id
    if (isForOwnCopy || this.#recentReceipts.has(key)) {
      this.dismiss(receipt)
      return
    }

    if (this.#queuedReceipts.has(key) || !isListening()) {
      return
    }

    // The application may take the message's id from the result of `send()`, so let the code that
    // awaits that call run first.
    const userLookup = receipt.userId ?? (to && users.tryFindUserId(to))
    const ready = Promise.all([userLookup, sleep(0)])

    this.#queuedReceipts.add(key)
    void this.#receiptQueues.run(to ?? id, async () => {
      const [userId] = await ready
      this.#queuedReceipts.delete(key)

      if (this.#recentReceipts.has(receiptKey(id, 'handled'))) {
        this.dismiss(receipt) // A stored `delivered` was replayed too late.
      } else if (isListening()) {
        this.dismiss(receipt)
        port.emitReceipt({ id, to, userId, state }, channel)
      }
    })
  }

  /** Marks a receipt as reported, so that it is not emitted again and the leader can delete it. */
  dismiss({ id, state, order }: ChannelReceipt): void {
    this.#recentReceipts.set(receiptKey(id, state), true)

    // `order` identifies the receipt in the leader's storage. It is absent if it was never stored.
    if (order !== undefined) {
      this.#context.toLeader({ kind: 'receiptHeard', order })
    }
  }

  /** Keeps track of a stored message for as long as it has no listener. */
  #createStoredHandling({ from, id }: MessageRef): Handling {
    const key = messageKey({ from, id })
    const forget = () => this.#unheard.delete(key)
    const onNoListener = (withdraw: () => void) => {
      this.#unheard.set(key, { from, id, withdraw })
      this.reportUnheard([{ from, id }])
    }

    return { isStored: true, onNoListener, accept: forget, refuse: forget, finish: forget }
  }

  /** Passes a message to its channel, and resolves when it has been handled or refused. */
  async #emit(message: ReceivedMessage): Promise<Fate> {
    const { userId, data, via, isStored } = message
    const { host, port, users } = this.#context
    const from = { id: message.from, userId }

    const outcome = Promise.withResolvers<Fate>()
    const baseHandling = isStored ? this.#createStoredHandling(message) : UNACKNOWLEDGED
    const handling = observeFate(baseHandling, outcome.resolve)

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
      const to = { id: copy.to, userId: copy.userId ?? (await users.tryFindUserId(copy.to)) }
      port.deliver({ from, to }, copy.original, via, handling)
    })

    return outcome.promise
  }
}

/**
 * Wraps a message's callbacks, and reports its fate to `onFate`. A message that is finished while
 * it still waits for a listener does not count as handled.
 */
function observeFate(inner: Handling, onFate: (fate: Fate) => void): Handling {
  let isWithListener = false

  return {
    ...inner,
    accept() {
      isWithListener = true
      inner.accept()
    },
    refuse(reason) {
      onFate('refused')
      inner.refuse(reason)
    },
    finish() {
      if (isWithListener) {
        onFate('handled')
      }

      inner.finish()
    },
  }
}

function receiptKey(id: string, state: ChannelReceipt['state']): string {
  return `${id} ${state}`
}
