// The names of the objects that serve third-party clients. All such servers share the class
// `CompatObject`, because an account may have only 100 Durable Object classes, so an object's name
// says which server it runs.

export const COMPAT_BINDING = 'COMPAT_OBJECTS'

export interface CompatAddress {
  readonly network: string
  /** The name of the server's feature, such as `peerjs`. */
  readonly server: string
  /** Tells the server's objects apart, for example by the index of a shard. */
  readonly name: string
}

export function compatObjectName({ network, server, name }: CompatAddress): string {
  return `${network}/${server}/${name}`
}

export function parseCompatObjectName(objectName: string): CompatAddress {
  const [network = '', server = '', name = ''] = objectName.split('/')
  return { network, server, name }
}
