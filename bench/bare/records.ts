// The bare counterpart of the DHT: one Durable Object that stores a row under each path. It has no
// passes, hashes, quotas, caches or expiry, and never splits.

import { DurableObject } from 'cloudflare:workers'

export class BareRecords extends DurableObject {
  override async fetch(request: Request): Promise<Response> {
    const { kv } = this.ctx.storage
    const { pathname } = new URL(request.url)

    if (request.method === 'PUT') {
      kv.put(pathname, await request.arrayBuffer())
      return new Response(null, { status: 201 })
    }

    const value = kv.get<ArrayBuffer>(pathname)
    return new Response(value, { status: value === undefined ? 404 : 200 })
  }
}

export default {
  fetch: (request: Request, { RECORDS }: { readonly RECORDS: DurableObjectNamespace }) =>
    RECORDS.getByName('records').fetch(request),
}
