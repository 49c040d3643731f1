// The base class of the servers for third-party clients, which compat-object.ts runs.

import type { CompatSockets } from './compat-sockets.ts'
import type { AcceptResult } from './socket-object.ts'
import type { SocketSettings } from './sockets.ts'
import type { Upgrade } from './upgrade.ts'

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

  async alarm(): Promise<void> {}
}
