// The entry point of `waypost/dht`.

export type {
  AboutPeer,
  AnnounceOptions,
  AnyCid,
  Balancer,
  BalancerOptions,
  BalancerRequestOptions,
  BalancerStrategy,
  ContentProgress,
  Dht,
  DhtCallOptions,
  DhtCalls,
  DhtOptions,
  FoundPeer,
  GetOptions,
  KnownPeer,
  PeersOptions,
  ProvideOptions,
  Provider,
  ProvidersOptions,
  Published,
  PublishOptions,
  PutOptions,
  ResolvedName,
} from './dht/index.ts'
export { openBalancer, openDht } from './dht/index.ts'
