// A PartyKit server and the Waypost edge in one Worker. The server decides who leads the auction,
// because bidders cannot be trusted with that. Their chat goes through Waypost, so this Worker
// cannot read it.
import { type Connection, Server, type WSMessage } from 'partyserver'
import { edge } from 'waypost/edge'
import { type Bid, parseBid } from './bid.ts'

export * from 'waypost/edge/objects'
export * from 'waypost/edge/parties'

export class Auction extends Server {
  static override options = { hibernate: true }

  get #highest(): Bid {
    return this.ctx.storage.kv.get<Bid>('highest') ?? { name: 'nobody', amount: 0 }
  }

  override onConnect(connection: Connection): void {
    connection.send(JSON.stringify({ highest: this.#highest }))
  }

  override onMessage(connection: Connection, message: WSMessage): void {
    const bid = parseBid(message)
    if (bid === undefined || bid.amount <= this.#highest.amount) {
      connection.send(JSON.stringify({ highest: this.#highest, isRefused: true }))
      return
    }

    this.ctx.storage.kv.put('highest', bid)
    this.broadcast(JSON.stringify({ highest: bid }))
  }
}

// The edge serves itself at /edge, and the auction at /parties/auction/:room with the same origin
// checks, rate limits and blacklist.
export default edge({ path: '/edge', parties: { Auction } })
