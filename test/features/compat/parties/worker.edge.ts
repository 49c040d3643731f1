// A PartyKit application with the edge in its Worker. Its classes know nothing about Waypost.

import { type Connection, type ConnectionContext, Server, type WSMessage } from 'partyserver'
import * as objectFeatures from '../../../../durable-objects/features.ts'
import * as features from '../../../../workers/features.ts'
import { edgeWith } from '../../../../workers/mounted-edge.ts'

/** Forwards each message to the other clients in the room, unless the message requests an echo. */
export class Chat extends Server {
  static override options = { hibernate: true }

  override onMessage(from: Connection, message: WSMessage): void {
    if (typeof message === 'string' && message.startsWith('echo')) {
      from.send(message)
    } else {
      this.broadcast(message, [from.id])
    }
  }

  override async onRequest(request: Request): Promise<Response> {
    const { pathname } = new URL(request.url)
    const props = request.headers.get('x-partykit-props')
    return Response.json({ room: this.name, pathname, body: await request.text(), props })
  }
}

/** This class does not hibernate, sets custom socket limits, and defines a handler as a field. */
export class GameRoom extends Server {
  static socketLimits = { frameLengthMax: 100, socketsMax: 2 }

  override onMessage = (from: Connection, message: WSMessage) => from.send(message)

  override onConnect(connection: Connection, { request }: ConnectionContext): void {
    if (request.url.includes('fail')) {
      throw new Error('onConnect failed')
    }

    connection.send(`user ${new URL(request.url).searchParams.get('waypostUser')}`)
  }
}

// This file runs before workers/index.ts has filled in the shared `deployment`.
const edge = edgeWith(features, {
  features: Object.values(objectFeatures),
  hasAuthorizeHook: false,
})

export default edge({ parties: { Chat, GameRoom } })
