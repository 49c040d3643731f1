// Makes the calls from one node of a topic's relay tree to the others. Each node is a Durable
// Object (topic-relay.ts). The outcome of every call is passed back as an input for the relay
// machine.

import { withDeadline } from '../../protocol/core/base/promises.ts'
import { regionOfNode, relayObjectName, type TopicAddress } from '../../protocol/topics/address.ts'
import { RELAY_CALL_TIMEOUT_MS } from '../../protocol/topics/relay/limits.ts'
import type { Tally } from '../../protocol/topics/relay/tree.ts'
import type { RelayCall, RelayInput } from '../../protocol/topics/relay/types.ts'
import { logFailure } from '../core/log-failure.ts'
import { OrderedCalls } from '../core/object-calls.ts'

/**
 * Another relay object of this topic. It replies with a `Tally`, which has its subscriber counts.
 */
interface RelayStub {
  relay(call: RelayCall): Promise<Tally>
}

export class RelayCalls {
  /** Keeps the calls to each object in order, and retries a failed call once. */
  readonly #objectCalls: OrderedCalls<string, RelayStub>
  readonly #pending = new Set<Promise<unknown>>()
  readonly #onReply: (reply: RelayInput<WebSocket>) => void

  constructor(
    env: { readonly TOPIC_RELAYS: DurableObjectNamespace },
    topic: TopicAddress,
    onReply: (reply: RelayInput<WebSocket>) => void,
  ) {
    this.#onReply = onReply
    this.#objectCalls = new OrderedCalls((node: string) => {
      const locationHint = regionOfNode(node)
      const name = relayObjectName(topic, node)
      return env.TOPIC_RELAYS.getByName(
        name,
        locationHint && { locationHint },
      ) as unknown as RelayStub
    })
  }

  /** The calls that have not finished. */
  get pending(): ReadonlySet<Promise<unknown>> {
    return this.#pending
  }

  start(node: string, call: RelayCall): void {
    const finished = this.#callRelay(node, call)
    const tracked: Promise<unknown> = finished.finally(() => this.#pending.delete(tracked))
    this.#pending.add(tracked)
  }

  /**
   * Makes the call, and retries it once. If both attempts fail, the machine makes sure that the
   * subscribers served through the called object are notified of the lost messages.
   */
  async #callRelay(node: string, call: RelayCall): Promise<void> {
    const attempt = (stub: RelayStub) => withDeadline(stub.relay(call), RELAY_CALL_TIMEOUT_MS)

    // A reply without a tally tells the machine that the call has failed.
    const tally = await this.#objectCalls.call(node, attempt).catch((error) => {
      logFailure(`a topic's relay object '${node}' could not be called`, error)
      return undefined
    })

    this.#onReply({ kind: 'reply', from: node, call, tally })
  }
}
