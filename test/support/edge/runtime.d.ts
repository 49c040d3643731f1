// The types of `cloudflare:workers` in tests: the exports of our own Worker, and the bindings of
// wrangler.toml. The runtime's type definitions are designed to be augmented in this way.

declare namespace Cloudflare {
  interface GlobalProps {
    mainModule: typeof import('../../../workers/index.ts')
    durableNamespaces: 'SignalingRoom' | 'RelayMailbox' | 'ServiceObject' | 'DhtShard'
  }
}
