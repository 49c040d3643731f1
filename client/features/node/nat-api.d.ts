// The part of the UPnP library that port-mapping.ts uses. The library has no types.

declare module '@silentbot1/nat-api/lib/upnp/index.js' {
  export default class UpnpClient {
    portMapping(mapping: object): Promise<unknown>
    portUnmapping(mapping: object): Promise<unknown>
    destroy(): Promise<unknown>
  }
}
