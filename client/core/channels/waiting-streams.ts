// Holds incoming streams and file offers until their channel has a listener. Loaded with the rest
// of the code for streams.

import type { ChannelEvents, Contact } from '../api.ts'
import type { Listeners } from '../base/listeners.ts'
import { oncePer } from '../base/once-per.ts'
import type { IncomingStream } from './transfers.ts'

/** How many streams and files may wait for a channel's first listener. Further ones are refused. */
const WAITING_STREAMS_MAX = 16

/** A stream or a file that is new to the application. Its `kind` is the name of its event. */
type NewStream = Exclude<IncomingStream, { kind: 'resumption' }>

/** The part of `Channels` that incoming streams use. */
export interface StreamChannels<From> {
  /** Finds or creates the channel. Returns undefined if the peer may not make us create another. */
  admit(name: string, from: From): StreamChannel<From> | undefined
}

interface StreamChannel<From> {
  readonly listeners: Listeners<ChannelEvents<unknown, unknown, From>>
  watchListeners(callback: () => void): void
}

/** `oncePer` cannot return a generic function, so we state the type of its result ourselves. */
type GetWaitingStreams = <From>(channel: StreamChannel<From>) => WaitingStreams<From>

/** Returns the channel's queue, and creates it on first use. */
const getWaitingStreams = oncePer(
  (channel: StreamChannel<never>) => new WaitingStreams(channel),
) as GetWaitingStreams

/** Passes a stream to the channel that it names. The sender's rights must have been checked. */
export function passToChannel<From extends Contact>(
  channels: StreamChannels<From>,
  incoming: IncomingStream,
  from: From,
): void {
  // The stream continues a file that the application has already accepted.
  if (incoming.kind === 'resumption') {
    return incoming.resume()
  }

  const channel = channels.admit(incoming.channel, from)
  if (channel === undefined) {
    return incoming.stream.refuse('too-many-waiting')
  }

  getWaitingStreams(channel).receive(incoming, from)
}

class WaitingStreams<From> {
  readonly #listeners: Listeners<ChannelEvents<unknown, unknown, From>>
  readonly #queue: { readonly incoming: NewStream; readonly from: From }[] = []

  constructor(channel: StreamChannel<From>) {
    this.#listeners = channel.listeners
    channel.watchListeners(() => this.#deliverOrDiscard())
  }

  /**
   * Accepts a stream or a file offer, and holds it until the channel has a listener. Flow control
   * limits how much data a waiting stream buffers.
   */
  receive(incoming: NewStream, from: From): void {
    // Discard cancelled streams first, so that they do not count against the limit.
    this.#deliverOrDiscard()

    const hasListener = this.#listeners.has(incoming.kind)
    if (!hasListener && this.#queue.length >= WAITING_STREAMS_MAX) {
      return incoming.stream.refuse('too-many-waiting')
    }

    incoming.stream.accept()
    this.#queue.push({ incoming, from })
    this.#deliverOrDiscard()
  }

  /** Discards the streams that were cancelled, and delivers those that have a listener. */
  #deliverOrDiscard(): void {
    // We take all streams out of the queue first, and put back only those that must wait longer.
    const taken = this.#queue.splice(0)

    for (const waiting of taken) {
      const { incoming, from } = waiting
      const { stream } = incoming
      if (stream.readError !== undefined) {
        stream.reset()
      } else if (!this.#listeners.has(incoming.kind)) {
        this.#queue.push(waiting)
      } else if (incoming.kind === 'file') {
        this.#listeners.emit('file', incoming.file, { from })
      } else {
        this.#listeners.emit('stream', stream, { from })
      }
    }
  }
}
