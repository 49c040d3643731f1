// Lets an object call the other objects of its class and network, which are named `network/number`.

import { networkOfRoom, roomObjectName } from '../../protocol/core/base/names.ts'
import { OrderedCalls } from './object-calls.ts'

export class Shards<Shard> {
  /** The number of the calling object. */
  readonly own: number
  readonly #self: Shard
  readonly #others: OrderedCalls<number, Shard>

  constructor(ctx: DurableObjectState, namespace: { getByName(name: string): Shard }, self: Shard) {
    const { name = '' } = ctx.id
    const network = networkOfRoom(name)
    this.own = Number(name.slice(network.length + 1))
    this.#others = new OrderedCalls((number) => namespace.getByName(roomObjectName(network, `${number}`)))
    this.#self = self
  }

  /** A call of the own object runs at once. */
  call<Result>(number: number, use: (shard: Shard) => Promise<Result> | Result): Promise<Result> | Result {
    if (number === this.own) return use(this.#self)
    return this.#others.call(number, use)
  }
}
