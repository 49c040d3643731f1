// The bindings of the Worker's core, and the methods that it calls on the Durable Objects behind
// them. The classes themselves are in durable-objects/core.

import type { Lease } from '../../protocol/core/access/lease.ts'
import type { ServiceEnv } from '../../protocol/core/edge/service-object.ts'
import type { JoinFrame } from '../../protocol/core/wire/frames.ts'
import type { RawCoreSettings } from './settings/settings.ts'

/** The core's bindings. Each feature extends this interface with its own. */
export interface Env extends RawCoreSettings, ServiceEnv {
  readonly ROOMS: Namespace<RoomStub>
  readonly TUNNEL_INBOXES: Namespace<TunnelInboxStub>
  /** Cloudflare's rate limiting binding, if wrangler.toml declares one. */
  readonly RATE_LIMITER?: {
    limit(options: { readonly key: string }): Promise<{ readonly success: boolean }>
  }
}

/** The part of a Durable Object namespace that the Worker uses. */
export interface Namespace<Stub> {
  getByName(name: string, options?: { readonly locationHint?: string }): Stub
}

/** An object whose sockets have leases, which are time-limited permissions to stay connected. */
export interface LeaseStub {
  /** Resolves to false if the object finds that the lease's token has been revoked. */
  renewLease(id: string, lease: Lease): Promise<boolean>
}

export interface RoomStub extends LeaseStub {
  /** Tells the room that a member which is reconnecting has lost its access. */
  revoke(endpoint: Pick<JoinFrame, 'peer' | 'session'>): Promise<void>
  /** Lists the members that have a live socket. `user` holds the user's id and claims as JSON. */
  listConnected(): Promise<readonly { readonly peer: Uint8Array; readonly user: string }[]>
  /** Passes data to the named feature's code in the room. */
  callFeature(feature: string, data: unknown): Promise<void>
  fetch(request: Request): Promise<Response>
}

/** A tunnel carries sockets over HTTP. Its inbox passes the client's requests on to it. */
export interface TunnelInboxStub {
  /** Opens the socket on which the tunnel receives those requests. */
  fetch(request: Request): Promise<Response>
  /** Resolves to false if the tunnel is gone. */
  forward(text: string): Promise<boolean>
}
