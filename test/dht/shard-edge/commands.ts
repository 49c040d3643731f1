// Commands that a test process sends to shards through the edge in worker.ts. The commands are
// small, because the edge generates the 5 KB records itself.

export interface Order {
  /** `keep` and `fetch` store and read values of 200 bytes. */
  readonly do: 'put' | 'get' | 'keep' | 'fetch'
  /** The seed from which the key is generated. The key starts with the bits in `prefix`. */
  readonly seed: string
  readonly prefix: string
  /** Used only by `put`. */
  readonly sequence?: number
}

export interface Orders {
  readonly network: string
  readonly leaf: string
  readonly orders: readonly Order[]
}

export type Outcome =
  | { readonly kind: 'stored' | 'nothing' }
  | { readonly kind: 'record'; readonly sequence: number }
  | { readonly kind: 'refused'; readonly reason: string }
  | {
      readonly kind: 'moved'
      readonly prefix: string
      readonly version: number
      readonly leaves: readonly string[]
    }
