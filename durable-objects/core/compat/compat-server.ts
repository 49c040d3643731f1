// The base class of the servers for third-party clients, which compat-object.ts runs, and the calls
// between the shards of a server that divides its work.

import {
  COMPAT_BINDING,
  compatObjectName,
  parseCompatObjectName,
} from '../../../protocol/core/edge/compat/object-name.ts'
import type { ServiceStub } from '../../../protocol/core/edge/service-object.ts'
import { OrderedCalls } from '../object-calls.ts'
import type { AcceptResult } from '../sockets/socket-object.ts'
import type { SocketSettings } from '../sockets/sockets.ts'
import type { Upgrade } from '../sockets/upgrade.ts'
import type { CompatSockets } from './compat-sockets.ts'

export abstract class CompatServer<Settings extends SocketSettings = SocketSettings> {
  abstract readonly sockets: CompatSockets<unknown>
  protected readonly ctx: DurableObjectState
  protected readonly env: Settings

  constructor(ctx: DurableObjectState, env: Settings) {
    this.ctx = ctx
    this.env = env
  }

  /** Accepts the new socket, or returns the response that refuses it. */
  abstract accept(upgrade: Upgrade): AcceptResult | Promise<AcceptResult>

  abstract webSocketMessage(socket: WebSocket, data: ArrayBuffer | string): Promise<void> | void
}

export interface ShardBindings {
  readonly [COMPAT_BINDING]: { getByName(name: string): ServiceStub }
}

/**
 * Lets one shard of a `CompatServer` call the others of its network. A shard's object is named
 * after its index.
 */
export class Shards<Shard extends object> {
  /** The index of the calling shard. */
  readonly index: number
  readonly #self: Shard
  readonly #others: OrderedCalls<number, Shard>

  constructor(
    ctx: { readonly id: { readonly name?: string | undefined } },
    env: ShardBindings,
    self: Shard,
  ) {
    const address = parseCompatObjectName(ctx.id.name ?? '')
    this.index = Number(address.name)

    this.#others = new OrderedCalls((index) => {
      const stub = env[COMPAT_BINDING].getByName(compatObjectName({ ...address, name: `${index}` }))
      return new Proxy({} as Shard, {
        get:
          (_, method: string) =>
          (...args: readonly unknown[]) =>
            stub.run(method, args),
      })
    })
    this.#self = self
  }

  /**
   * Calls another shard of the same network by its index. A call to this shard itself runs
   * synchronously.
   */
  call<Result>(
    shardIndex: number,
    use: (shard: Shard) => Promise<Result> | Result,
  ): Promise<Result> | Result {
    if (shardIndex === this.index) {
      return use(this.#self)
    }

    return this.#others.call(shardIndex, use)
  }
}
