// Declares the subset of the WebCrypto API that we use. protocol/ depends on no platform, so each
// host passes in its own implementation. The names of the newer algorithms (WICG
// webcrypto-modern-algos) are those that workerd, Node and Chromium agreed on in November 2026.

export type SubtleKey = object

export interface Subtle {
  digest(name: 'SHA-256', data: Uint8Array): Promise<ArrayBuffer>
  importKey(
    format: string,
    bytes: Uint8Array | object,
    algorithm: string | object,
    extractable: boolean,
    usages: string[],
  ): Promise<SubtleKey>
  exportKey(
    format: string,
    key: SubtleKey,
  ): Promise<ArrayBuffer | { readonly x?: string; readonly pub?: string }>
  sign(algorithm: string | object, key: SubtleKey, data: Uint8Array): Promise<ArrayBuffer>
  verify(
    algorithm: string | object,
    key: SubtleKey,
    signature: Uint8Array,
    data: Uint8Array,
  ): Promise<boolean>
  encrypt(algorithm: object, key: SubtleKey, data: Uint8Array): Promise<ArrayBuffer>
  decrypt(algorithm: object, key: SubtleKey, data: Uint8Array): Promise<ArrayBuffer>
  deriveBits(algorithm: object, key: SubtleKey, length: number): Promise<ArrayBuffer>
  generateKey(
    algorithm: string | object,
    extractable: boolean,
    usages: string[],
  ): Promise<{ readonly publicKey: SubtleKey; readonly privateKey: SubtleKey }>
  // Platforms without ML-KEM lack these methods. Calling one then throws a TypeError, which
  // suite-selector.ts catches.
  encapsulateBits(
    algorithm: string | object,
    key: SubtleKey,
  ): Promise<{ readonly sharedKey: ArrayBuffer; readonly ciphertext: ArrayBuffer }>
  decapsulateBits(
    algorithm: string | object,
    key: SubtleKey,
    ciphertext: Uint8Array,
  ): Promise<ArrayBuffer>
  getPublicKey(key: SubtleKey, usages: string[]): Promise<SubtleKey>
}
