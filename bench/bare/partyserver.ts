// A partyserver application without Waypost. Its `Chat` class behaves like the partyserver class
// that the benchmark runs on our edge.

import { type Connection, routePartykitRequest, Server, type WSMessage } from 'partyserver'

export class Chat extends Server {
  static override options = { hibernate: true }

  override onMessage(from: Connection, message: WSMessage): void {
    this.broadcast(message, [from.id])
  }
}

export default { fetch: (request: Request) => routePartykitRequest(request) }
