// An agreement's socket to the edge. The first frame on each socket is a *welcome*, which holds the
// *founding proposal*: the signed list of first members, whose hash is the agreement's id. This
// class founds the agreement if the edge has none, and otherwise checks that it is the expected
// one. Only then does it pass on the edge's messages.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { tryDecode } from '../../../protocol/core/base/formats/basic-codecs.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { isSignedFor, roomHash } from '../../../protocol/features/agreement/crypto/signatures.ts'
import {
  decodeProposal,
  encodeMessage,
  ignoreMalformed,
} from '../../../protocol/features/agreement/crypto/wire.ts'
import { EDGE_FRAME, type Welcome } from '../../../protocol/features/agreement/edge-frames.ts'
import { AGREEMENT_PING_MS } from '../../../protocol/features/agreement/limits.ts'
import { agreementObjectName } from '../../../protocol/features/agreement/log-object.ts'
import { NETWORK_ROOM } from '../../../protocol/features/agreement/settings.ts'
import type { SignedProposal } from '../../../protocol/features/agreement/types.ts'
import {
  type FeatureHost,
  type FeatureSocket,
  keepTrying,
  type OpenHandle,
  type Resource,
} from '../../host/index.ts'
import type { AgreementEvents, AgreementOptions } from './api.ts'
import {
  differentAgreementError,
  hasExpectedFounders,
  isFoundedByEdge,
  missingAgreementError,
  signFounding,
} from './founding.ts'
import { resolveMembership } from './members.ts'
import type { Scope } from './scope.ts'

export interface EdgeListener {
  onMessage(bytes: Uint8Array): void
  onConnectionChange(): void
  /** The edge has lost or replaced the agreement, so we no longer listen to it. */
  onMismatch(error: WaypostError): void
}

/** The socket closes with the agreement, and a fatal error closes the agreement. */
type Lifetime = Pick<Resource<AgreementEvents>, 'closed' | 'end' | 'isReady' | 'setFailure'>

/** The open handles, oldest first, with the options that say which agreement each one expects. */
export type Callers = Map<Pick<OpenHandle, 'close' | 'signal'>, AgreementOptions>

export class EdgeConnection {
  readonly #host: FeatureHost
  readonly #scope: Scope
  readonly #callers: Callers
  readonly #lifetime: Lifetime
  readonly #socket: FeatureSocket
  /** Keeps the socket's events in order, even though checking a welcome is asynchronous. */
  readonly #events = new SerialQueue()
  readonly #opening = Promise.withResolvers<SignedProposal>()
  /** The id of the founding proposal that we have accepted. Later welcomes must repeat it. */
  #acceptedId: string | undefined
  #listener: EdgeListener | undefined
  #isConnected = false

  constructor(host: FeatureHost, scope: Scope, callers: Callers, lifetime: Lifetime) {
    this.#host = host
    this.#scope = scope
    this.#callers = callers
    this.#lifetime = lifetime

    const query = scope.passwordTag === '' ? '' : `?tag=${scope.passwordTag}`
    this.#socket = host.edge.createSocket({
      path: `v1/agreements/${encodeURIComponent(scope.name)}${query}`,
      room: scope.name,
      onMessage: (bytes) => this.#receiveFrame(bytes),
      onLost: () => {
        this.#enqueue(() => this.#setConnected(false))

        if (!lifetime.isReady) {
          lifetime.setFailure(this.#socket.toError('unreachable'))
        }
      },
      onEnd: (error) => void lifetime.end(error),
    })

    lifetime.closed.addEventListener('abort', () => this.#socket.close())
  }

  /** True while the socket is open, and its welcome had the right founding proposal. */
  get isConnected(): boolean {
    return this.#isConnected
  }

  /** Why the socket is not connected, if that is known. */
  get disconnectCause(): WaypostError | undefined {
    return this.#socket.cause as WaypostError | undefined
  }

  /** Set while a quota keeps the socket from being connected. */
  get quotaError(): WaypostError | undefined {
    const cause = this.#isConnected ? undefined : this.disconnectCause
    return cause?.code === 'quota' ? cause : undefined
  }

  /**
   * Connects, and resolves to the verified founding proposal. This never rejects. A failure closes
   * the handles with that error instead.
   */
  open(): Promise<SignedProposal> {
    this.#socket.start()
    return this.#opening.promise
  }

  listen(listener: EdgeListener): void {
    this.#listener = listener
  }

  send(bytes: Uint8Array): void {
    this.#socket.send(bytes)
  }

  #receiveFrame(bytes: Uint8Array): void {
    // Refusals do not decode as an `EDGE_FRAME`. We can ignore them, because the edge then
    // closes the socket with the same code.
    const frame = tryDecode(EDGE_FRAME, bytes)
    if (frame === undefined) {
      return
    }

    if (frame.kind === 'batch') {
      return this.#enqueue(() => this.#receiveBatch(frame.messages))
    }

    // A welcome means that the edge has let us in, so the socket starts to ping. It may also hold a
    // new *pass*, with which we prove our id on later connections.
    this.#socket.markAccepted(AGREEMENT_PING_MS, frame.pass)
    this.#enqueue(() => this.#receiveWelcome(frame))
  }

  #receiveBatch(messages: readonly Uint8Array[]): void {
    if (this.#isConnected) {
      for (const bytes of messages) {
        this.#listener?.onMessage(bytes)
      }
    }
  }

  async #receiveWelcome(welcome: Welcome): Promise<void> {
    if (this.#acceptedId !== undefined) {
      return this.#checkWelcome(welcome, { id: this.#acceptedId })
    }

    // One caller's wrong expectation must not close the others. Members that are given as users
    // have to be looked up, which can fail for a while.
    for (const [handle, options] of this.#callers) {
      const { signal } = handle
      const check = () => this.#checkWelcome(welcome, { ...options, signal })

      try {
        return await keepTrying(check, signal, (error) => this.#lifetime.setFailure(error))
      } catch (error) {
        await handle.close(error as WaypostError)
      }
    }
  }

  async #checkWelcome(welcome: Welcome, expected: AgreementOptions): Promise<void> {
    const edgeHasAgreement = welcome.founding.length > 0
    const mayFound = expected.id === undefined
    if (!edgeHasAgreement && mayFound) {
      return this.#sendFounding(welcome.edge, expected)
    }

    // If the edge lacks the agreement that we expect, the proposal is empty and does not decode.
    const { hash } = this.#host.suite
    const founding = await decodeProposal(hash, welcome.founding).catch(ignoreMalformed)
    if (founding === undefined) {
      return this.#rejectWelcome(missingAgreementError(this.#scope.name))
    }

    if (!(await this.#isExpected(founding, expected))) {
      return this.#rejectWelcome(differentAgreementError(this.#scope.name))
    }

    this.#acceptedId = founding.id
    this.#setConnected(true)
    this.#opening.resolve(founding)
  }

  #rejectWelcome(error: WaypostError): void {
    const isStillOpening = this.#acceptedId === undefined
    if (isStillOpening) {
      throw error // `#receiveWelcome` closes the caller's handle.
    }

    // An agreement that is already open carries on without the edge, over direct links.
    this.#setConnected(false)
    this.#listener?.onMismatch(error)
  }

  /**
   * Several peers may try to found the agreement at once. The edge keeps the first proposal that it
   * receives, and answers with a second welcome that holds it.
   */
  async #sendFounding(edgeId: string, expected: AgreementOptions): Promise<void> {
    const origin = { roomHash: await this.#hashRoom(), edgeId }
    const { members = [this.#host.self.id], validators } = expected
    const endpoints = this.#scope.endpoints()
    const membership = await resolveMembership(this.#host, { members, validators }, endpoints)
    const proposal = await signFounding(this.#host, origin, membership)

    // A caller that has closed in the meantime must not choose the members.
    expected.signal?.throwIfAborted()
    this.#socket.send(encodeMessage({ kind: 'proposal', proposal }))
  }

  async #isExpected(founding: SignedProposal, expected: AgreementOptions): Promise<boolean> {
    if (expected.id !== undefined && founding.id !== expected.id) {
      return false
    }

    if (founding.key !== 'founding') {
      return false
    }

    if (!(await hasExpectedFounders(this.#host, founding, expected))) {
      return false
    }

    // The edge founds the network's agreement, and must not found any other.
    const shouldBeFoundedByEdge = this.#scope.name === NETWORK_ROOM
    if (isFoundedByEdge(founding) !== shouldBeFoundedByEdge) {
      return false
    }

    return isSignedFor(this.#host.suite, await this.#hashRoom(), founding)
  }

  #hashRoom(): Promise<string> {
    const { suite, self } = this.#host
    const { name, passwordTag } = this.#scope
    return roomHash(suite.hash, agreementObjectName(self.network, name, passwordTag))
  }

  #setConnected(isConnected: boolean): void {
    this.#isConnected = isConnected
    this.#listener?.onConnectionChange()
  }

  /** Runs a task after the earlier ones. If it throws, the agreement closes with that error. */
  #enqueue(task: () => unknown): void {
    void this.#events.run(async () => {
      if (this.#lifetime.closed.aborted) {
        return
      }

      try {
        await task()
      } catch (error) {
        await this.#lifetime.end(error as WaypostError)
      }
    })
  }
}
