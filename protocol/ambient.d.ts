// Declares the few globals beyond ECMAScript that every host provides and that protocol/ needs.
// Code in protocol/ must not use any others, such as clocks, timers or sockets.

declare class TextEncoder {
  encode(text?: string): Uint8Array<ArrayBuffer>
  encodeInto(text: string, into: Uint8Array): { readonly read: number; readonly written: number }
}

declare class TextDecoder {
  constructor(label?: string, options?: { fatal?: boolean; ignoreBOM?: boolean })
  decode(bytes?: ArrayBufferView | ArrayBuffer): string
}

declare class URL {
  constructor(url: string)
  readonly searchParams: {
    get(name: string): string | null
    set(name: string, value: string): void
  }
}
