// Fetches the blocks of one download in parallel from several providers, with one stream for each,
// and checks each block against its hash. The machine in protocol/dht/block-exchange/ decides which
// provider to ask for which block. `BlockServer` is the other end of the streams.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import {
  type BlockAnswer,
  type BlockName,
  blockId,
  createAnswerReader,
  encodeWant,
  isFrameProblem,
} from '../../../protocol/dht/block-exchange/frames.ts'
import {
  type ExchangeEffect,
  type ExchangeInput,
  ExchangeMachine,
} from '../../../protocol/dht/block-exchange/machine.ts'
import { computeDigest } from '../../../protocol/dht/crypto/record-signature.ts'
import {
  type FeatureHost,
  MachineRunner,
  openStream,
  type WaypostStream,
} from '../../host/index.ts'

interface BlockFetcherOptions {
  readonly host: FeatureHost
  /** Resolves to more providers. Called when the known providers do not have all the blocks. */
  readonly findMoreProviders: () => Promise<readonly PeerId[]>
  /** Called when bytes of a block arrive. */
  readonly onProgress: () => void
}

/** Our stream to one provider. */
interface ProviderSession {
  readonly peer: PeerId
  readonly stream: WaypostStream
  readonly writer: WritableStreamDefaultWriter<Uint8Array>
  /** The blocks that we have requested, in the order in which the peer will send them. */
  readonly requested: BlockName[]
}

interface PendingBlock extends PromiseWithResolvers<Uint8Array> {
  readonly name: BlockName
}

export class BlockFetcher {
  readonly #options: BlockFetcherOptions
  readonly #runner: MachineRunner<ExchangeInput, ExchangeEffect>
  readonly #sessions = new Map<string, ProviderSession>()
  /** By block id, which is a `BlockName` as a string. The machine knows blocks only by id. */
  readonly #pendingBlocks = new Map<string, PendingBlock>()

  constructor(options: BlockFetcherOptions, providers: readonly PeerId[]) {
    this.#options = options
    this.#runner = new MachineRunner(new ExchangeMachine(), (effect) => this.#perform(effect))

    for (const peer of providers) {
      this.#runner.dispatch({ kind: 'provider', peer })
    }
  }

  /**
   * Resolves to the verified block. Rejects with `not-found` if no provider has it, and with
   * `peer-unreachable` if none can be reached.
   */
  fetchBlock(name: BlockName): Promise<Uint8Array> {
    const id = blockId(name)
    const known = this.#pendingBlocks.get(id)
    if (known !== undefined) {
      return known.promise
    }

    const pending = { name, ...Promise.withResolvers<Uint8Array>() }
    this.#pendingBlocks.set(id, pending)
    this.#runner.dispatch({ kind: 'want', block: id })

    return pending.promise
  }

  /** Ends the download, and rejects the outstanding blocks. No block may be fetched afterwards. */
  close(reason: unknown): void {
    this.#runner.stop()

    for (const { stream, writer, requested } of this.#sessions.values()) {
      // A reset stops the provider from sending blocks that we no longer need.
      if (requested.length > 0) {
        stream.reset()
      } else {
        writer.close().catch(() => {}) // All requested blocks have arrived.
      }
    }

    this.#sessions.clear()

    for (const { promise, reject } of this.#pendingBlocks.values()) {
      // Avoid an unhandled rejection if nobody is waiting for the block any more.
      promise.catch(() => {})
      reject(reason)
    }

    this.#pendingBlocks.clear()
  }

  #perform(effect: ExchangeEffect): void {
    switch (effect.kind) {
      case 'open':
        return this.#openSession(effect.peer as PeerId)

      case 'request': {
        const session = this.#sessions.get(effect.peer)
        const name = this.#pendingBlocks.get(effect.block)?.name
        if (session === undefined || name === undefined) {
          return
        }

        session.requested.push(name)
        session.writer.write(encodeWant(name)).catch(() => this.#onStreamLost(session))
        return
      }

      case 'close': {
        const session = this.#sessions.get(effect.peer)
        this.#sessions.delete(effect.peer)
        return session?.stream.reset()
      }

      case 'completed':
        return // `#onAnswer` has the bytes, and has already passed them on.

      case 'failed':
        return this.#takePending(effect.block)?.reject(blockFailureError(effect.why))

      case 'search':
        void this.#findMoreProviders()
        return

      case 'drop':
        return this.#options.host.report.dropped(effect.reason)
    }
  }

  async #findMoreProviders(): Promise<void> {
    // If the search fails, the missing blocks fail as unreachable.
    const { host, findMoreProviders } = this.#options
    const peers = await findMoreProviders().catch(host.report.failure('finding more providers'))
    for (const peer of peers ?? []) {
      this.#runner.dispatch({ kind: 'provider', peer })
    }

    this.#runner.dispatch({ kind: 'searched' })
  }

  #takePending(id: string): PendingBlock | undefined {
    const pending = this.#pendingBlocks.get(id)
    this.#pendingBlocks.delete(id)
    return pending
  }

  #openSession(peer: PeerId): void {
    try {
      const stream = openStream(this.#options.host, peer)
      const session = { peer, stream, writer: stream.writable.getWriter(), requested: [] }
      session.writer.closed.catch(() => {}) // `#readAnswers` sees the same failure.

      this.#sessions.set(peer, session)
      this.#readAnswers(session).catch((error: unknown) => {
        this.#options.host.report.failure('reading blocks')(error)
        this.#onStreamLost(session)
      })
    } catch (error) {
      // It is normal that a provider has left, or has no room for another stream.
      if (!(error instanceof WaypostError)) {
        this.#options.host.report.failure('opening a stream for blocks')(error)
      }

      // The machine will try this peer again after a backoff.
      this.#runner.dispatch({ kind: 'lost', peer })
    }
  }

  async #readAnswers(session: ProviderSession): Promise<void> {
    const { peer, stream } = session
    const chunks = stream.readable.getReader()
    const decodeAnswers = createAnswerReader()

    for (;;) {
      // A stream that breaks is handled like one that the peer has closed.
      const chunk = await chunks.read().catch(() => undefined)
      const wasClosedMeanwhile = this.#sessions.get(peer) !== session
      if (wasClosedMeanwhile) {
        return
      }

      if (chunk === undefined || chunk.done) {
        return this.#onStreamLost(session)
      }

      this.#runner.dispatch({ kind: 'progress', peer })
      this.#options.onProgress()

      const answersOrProblem = decodeAnswers(chunk.value)
      if (isFrameProblem(answersOrProblem)) {
        return this.#runner.dispatch({ kind: 'misbehaved', peer, reason: answersOrProblem })
      }

      for (const answer of answersOrProblem) {
        await this.#onAnswer(session, answer)
      }
    }
  }

  /** An answer does not name its block. It belongs to the oldest outstanding request. */
  async #onAnswer({ peer, requested }: ProviderSession, answer: BlockAnswer): Promise<void> {
    const name = requested.shift()
    if (name === undefined) {
      return this.#runner.dispatch({ kind: 'misbehaved', peer, reason: 'unexpected' })
    }

    const id = blockId(name)
    if (answer.kind === 'missing') {
      return this.#runner.dispatch({ kind: 'missing', peer, block: id })
    }

    const digest = await computeDigest(this.#options.host.suite.hash, name.code, answer.bytes)
    if (!equalBytes(digest, name.digest)) {
      // In the DHT, the hash of a block is its key.
      return this.#runner.dispatch({ kind: 'misbehaved', peer, reason: 'wrong-key' })
    }

    // An overdue block is requested from two providers, so it may no longer be pending.
    this.#takePending(id)?.resolve(answer.bytes)
    this.#runner.dispatch({ kind: 'received', peer, block: id })
  }

  #onStreamLost(session: ProviderSession): void {
    if (this.#sessions.get(session.peer) !== session) {
      return
    }

    this.#sessions.delete(session.peer)
    this.#runner.dispatch({ kind: 'lost', peer: session.peer })
  }
}

function blockFailureError(why: 'missing' | 'unreachable'): WaypostError {
  if (why === 'missing') {
    return new WaypostError('not-found', 'the providers do not have all blocks of this content', {
      hint: 'A peer that has all of it must be online.',
    })
  }

  return new WaypostError(
    'peer-unreachable',
    'no provider is reachable, either in the rooms of this client or in the rooms that the providers announced',
    { hint: 'A peer that has the content must be online.' },
  )
}
