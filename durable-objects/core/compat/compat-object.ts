// The one Durable Object class behind the servers for third-party clients, such as PeerJS. The
// object's name says which server it runs. That server's code is loaded when the object starts, so
// an isolate that has no such object never evaluates it.

import { SIGNALING_LIMITS } from '../../../protocol/core/edge/compat/limits.ts'
import {
  COMPAT_BINDING,
  parseCompatObjectName,
} from '../../../protocol/core/edge/compat/object-name.ts'
import type { ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import { deployment } from '../deployment.ts'
import { type AcceptResult, SocketObject } from '../sockets/socket-object.ts'
import type { SocketSettings } from '../sockets/sockets.ts'
import type { Upgrade } from '../sockets/upgrade.ts'
import { CompatServer } from './compat-server.ts'
import { CompatSockets } from './compat-sockets.ts'

type ServerClass = new (ctx: DurableObjectState, env: SocketSettings) => CompatServer

export class CompatObject extends SocketObject<SocketSettings & ServiceEnv> {
  protected readonly className = 'CompatObject'
  /** The runtime delivers no event before this is set. */
  #server!: CompatServer

  constructor(ctx: DurableObjectState, env: SocketSettings & ServiceEnv) {
    super(ctx, env)
    const { server } = parseCompatObjectName(ctx.id.name ?? '')
    const feature = deployment.features.find(({ name }) => name === server)

    // If this fails, the runtime resets the object, and its callers get the error.
    void ctx.blockConcurrencyWhile(async () => {
      const Server = (await feature?.loadCompatServer?.()) ?? DisabledServer
      this.#server = new (Server as ServerClass)(ctx, env)
    })
  }

  protected get sockets(): CompatSockets<unknown> {
    return this.#server.sockets
  }

  protected accept(upgrade: Upgrade): AcceptResult | Promise<AcceptResult> {
    return this.#server.accept(upgrade)
  }

  protected onMessage(socket: WebSocket, data: ArrayBuffer | string): Promise<void> | void {
    return this.#server.webSocketMessage(socket, data)
  }

  /** Calls a method of the server. This is how its shards reach each other. */
  run(method: string, args: readonly unknown[]): unknown {
    const implementation: unknown = Reflect.get(this.#server, method)
    if (typeof implementation !== 'function') {
      throw new TypeError(`the server of ${this.ctx.id.name} has no method ${method}`)
    }

    return implementation.apply(this.#server, args)
  }

  /** Called by the health route. */
  probe(): void {}
}

/**
 * Stands in for a server that has been disabled while another one keeps the class in use. It closes
 * leftover sockets, and keeps the data for the day when it is enabled again.
 */
class DisabledServer extends CompatServer {
  readonly sockets = new CompatSockets<unknown>(this.ctx, this.env, {
    binding: COMPAT_BINDING,
    limits: SIGNALING_LIMITS,
  })

  accept(): never {
    throw new TypeError(`no enabled feature has the server of ${this.ctx.id.name}`)
  }

  webSocketMessage(socket: WebSocket): void {
    this.sockets.close(socket, 'edge-changed')
  }
}
