// The simulated globals that the product sees: clocks, timers, random numbers, cryptography and the
// network. Each one acts on behalf of the currently running realm.

import { concat, equalBytes } from '../../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { SIZES, type Suite } from '../../../../protocol/core/crypto/suite.ts'
import { aeadKey, cheapSuite, checksum } from '../../cheap-suite.ts'
import { KEY_SIZES } from './bundle.ts'
import { FakeHeaders, FakeRequest, FakeResponse } from './http.ts'
import { FakeWebSocket, fakeFetch } from './network.ts'
import { currentRealm, type Realm, type Timer } from './realm.ts'
import { FakePeerConnection } from './webrtc.ts'
import { FakeWebSocketPair, ServerSocket } from './workerd.ts'

const realm = () => currentRealm() as Realm

/**
 * Real WebCrypto works on other threads, so its results come in a later task, and not always in
 * order.
 */
function delayed<Result>(result: Promise<Result>): Promise<Result> {
  const here = realm()
  if (here.cryptoMs === 0) {
    return result
  }

  return new Promise((resolve) =>
    here.after(here.random.below(here.cryptoMs + 1), () => resolve(result)),
  )
}

/** Unlike a long checksum, the result has no padding, so it can be split into several keys. */
function expand(key: Uint8Array, info: Uint8Array, length: number): Uint8Array {
  const first = checksum([key, info], Math.min(length, SIZES.hash))
  return length > SIZES.hash ? concat([first, expand(key, first, length - SIZES.hash)]) : first
}

export function toyCrypto(sizes = KEY_SIZES): Suite {
  const suite = cheapSuite((length) => realm().random.bytes(length), sizes)
  const { hash, aead, kem, signatures, ed25519 } = suite
  const delayedAead: Suite['aead'] = {
    async key(bytes) {
      const key = await aead.key(bytes.slice())
      return {
        seal: (nonce, aad, plaintext) => delayed(key.seal(nonce, aad, plaintext)),
        open: (nonce, aad, sealed) => delayed(key.open(nonce, aad, sealed)),
      }
    },
  }

  return {
    ...suite,
    hash: {
      ...hash,
      extract: hash.hmac,
      expand: async (key, info, length) => expand(key, info, length),
    },
    kem: {
      ...kem,
      encapsulate(...what) {
        realm().stage.count('pairKeys')
        return delayed(kem.encapsulate(...what))
      },
    },
    gcm: delayedAead,
    aead: delayedAead,
    signatures: {
      async signingKey(seed, kind) {
        const key = await signatures.signingKey(seed, kind)
        return { ...key, signCompact: (...what) => delayed(key.signCompact(...what)) }
      },
      verify(...what) {
        realm().stage.count('signatures verified')
        return delayed(signatures.verify(...what))
      },
    },
    ed25519: {
      async signingKey(seed) {
        const key = await ed25519.signingKey(seed)
        return { ...key, sign: (bytes) => delayed(key.sign(bytes)) }
      },
      verify: (...what) => delayed(ed25519.verify(...what)),
    },
  }
}

type KeyAlgorithm = string | { readonly name: string; readonly hash?: string }

/** A key pair is represented by the bytes of its public key. jose inspects the other fields. */
class ToyKey {
  readonly [Symbol.toStringTag] = 'CryptoKey'
  readonly type = 'secret'
  readonly bytes: Uint8Array
  readonly algorithm: { readonly name: string; readonly hash?: object }
  readonly usages: readonly string[]

  constructor(bytes: Uint8Array, algorithm: KeyAlgorithm, usages: readonly string[]) {
    this.bytes = bytes
    this.usages = usages
    this.algorithm =
      typeof algorithm === 'string'
        ? { name: algorithm }
        : { name: algorithm.name, hash: { name: algorithm.hash } }
  }

  sign(data: Uint8Array): Uint8Array {
    return checksum([this.bytes, data], this.algorithm.name === 'HMAC' ? 32 : 64)
  }
}

interface GcmParameters {
  readonly iv: Uint8Array
  readonly additionalData: Uint8Array
}

/** A private Ed25519 key ends with its seed. The result matches the keys of `toyCrypto`. */
function toPublicKey(pkcs8: Uint8Array): Uint8Array {
  return checksum([pkcs8.subarray(-SIZES.signatureSeed)])
}

/** The algorithms that the product takes from WebCrypto directly. */
const subtle = {
  importKey: async (
    format: string,
    bytes: Uint8Array,
    algorithm: KeyAlgorithm,
    _extractable: boolean,
    usages: string[],
  ) => new ToyKey(format === 'pkcs8' ? toPublicKey(bytes) : bytes.slice(), algorithm, usages),
  generateKey: async (algorithm: KeyAlgorithm, _extractable: boolean, usages: string[]) =>
    new ToyKey(realm().random.bytes(SIZES.aeadKey), algorithm, usages),
  exportKey: async (_format: string, key: ToyKey) => ({ x: toBase64url(key.bytes) }),
  deriveBits: ({ salt }: { salt: Uint8Array }, key: ToyKey) =>
    delayed(Promise.resolve(checksum([key.bytes, salt]).buffer)),
  sign: (_how: unknown, key: ToyKey, data: Uint8Array) =>
    delayed(Promise.resolve(key.sign(data).buffer)),
  verify: (_how: unknown, key: ToyKey, signature: Uint8Array, data: Uint8Array) =>
    delayed(Promise.resolve(equalBytes(signature, key.sign(data)))),

  async encrypt({ iv, additionalData }: GcmParameters, key: ToyKey, data: Uint8Array) {
    const sealed = await delayed(aeadKey(key.bytes).seal(iv, additionalData, data))
    return sealed.buffer
  },

  async decrypt({ iv, additionalData }: GcmParameters, key: ToyKey, data: Uint8Array) {
    const opened = await delayed(aeadKey(key.bytes).open(iv, additionalData, data))
    if (opened === undefined) {
      throw new DOMException('The data could not be decrypted.', 'OperationError')
    }

    return opened.buffer
  },
}

/** The Worker calls this while it loads, which may be before any realm runs. */
function randomUUID(): string {
  const bytes = currentRealm()?.random.bytes(16) ?? new Uint8Array(16)
  return Buffer.from(bytes)
    .toString('hex')
    .replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-')
}

function downloadModule(name: string): Promise<void> {
  const here = realm()
  if (here.missingModules.has(name)) {
    return Promise.reject(new TypeError('Failed to fetch dynamically imported module'))
  }

  if (here.downloadMs === 0) {
    return Promise.resolve()
  }

  const download =
    here.downloads.get(name) ??
    new Promise<void>((resolve) => here.after(here.random.below(here.downloadMs), resolve))
  here.downloads.set(name, download)

  return download
}

function timeoutSignal(ms: number): AbortSignal {
  const controller = new AbortController()
  realm()
    .setTimer(
      () => controller.abort(new DOMException('The operation timed out', 'TimeoutError')),
      ms,
    )
    .unref()

  return controller.signal
}

function addPageListener(
  event: string,
  listener: unknown,
  options?: AddEventListenerOptions,
): void {
  const page = realm()
  page.listeners = page.listeners.filter(({ signal }) => !signal?.aborted)
  page.listeners.push({ event, listener, signal: options?.signal })
}

function removePageListener(event: string, listener: unknown): void {
  const page = realm()
  page.listeners = page.listeners.filter(
    (each) => each.event !== event || each.listener !== listener,
  )
}

const clearTimer = (timer: Timer | undefined) => timer?.clear()

export const PLATFORM = {
  downloadModule,
  timeoutSignal,
  addPageListener,
  removePageListener,
  toyCrypto: toyCrypto(),
  // Modules may read the clocks while they load, which is before any realm runs.
  dateNow: () => currentRealm()?.dateNow() ?? 0,
  performance: { now: () => currentRealm()?.performanceNow() ?? 0 },
  mathRandom: () => realm().random.unit(),
  crypto: {
    subtle,
    randomUUID,
    getRandomValues: (array: ArrayBufferView) => {
      const bytes = new Uint8Array(array.buffer, array.byteOffset, array.byteLength)
      bytes.set(realm().random.bytes(bytes.length))
      return array
    },
  },
  // A module that sets a timer while it loads only prefetches code, which no scenario needs.
  setTimeout: (ring: (...values: unknown[]) => void, ms = 0, ...values: unknown[]) =>
    currentRealm()?.setTimer(values.length === 0 ? ring : () => ring(...values), ms),
  setInterval: (ring: () => void, ms: number) => realm().setTimer(ring, ms, true),
  clearTimeout: clearTimer,
  clearInterval: clearTimer,
  scheduler: { wait: (ms: number) => new Promise<void>((done) => realm().setTimer(done, ms)) },
  queueMicrotask: (task: () => void) => void Promise.resolve().then(task),
  reportError: (error: unknown) => realm().uncaught(error),
  CryptoKey: ToyKey,
  fetch: fakeFetch,
  Headers: FakeHeaders,
  Request: FakeRequest,
  Response: FakeResponse,
  WebSocket: FakeWebSocket,
  EdgeWebSocket: ServerSocket,
  WebSocketPair: FakeWebSocketPair,
  WebSocketRequestResponsePair: class {},
  RTCPeerConnection: FakePeerConnection,
}
