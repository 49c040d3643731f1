// The bare counterpart of a mailbox: a Durable Object that stores each message with one HTTP
// request and one insert. It has no owners, proofs, priorities, limits or expiry.

import { DurableObject } from 'cloudflare:workers'

export class BareMailbox extends DurableObject {
  constructor(ctx: DurableObjectState, env: object) {
    super(ctx, env)
    ctx.storage.sql.exec(
      'CREATE TABLE IF NOT EXISTS messages (seq INTEGER PRIMARY KEY, envelope BLOB NOT NULL)',
    )
  }

  override async fetch(request: Request): Promise<Response> {
    this.ctx.storage.sql.exec(
      'INSERT INTO messages (envelope) VALUES (?)',
      await request.arrayBuffer(),
    )

    return new Response(null, { status: 201 })
  }
}
