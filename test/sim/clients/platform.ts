// The simulated globals that the product sees: clocks, timers, random numbers, cryptography and the
// network. Each one acts on behalf of the currently running realm.

import { equalBytes } from '../../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { cheapSuite, checksum } from '../cheap-suite.ts'
import { KEY_SIZES } from './bundle.ts'
import { FakeHeaders, FakeRequest, FakeResponse } from './http.ts'
import { FakeWebSocket, fakeFetch } from './network.ts'
import { currentRealm, type Realm, registerModuleState, type Timer } from './realm.ts'
import { FakePeerConnection } from './webrtc.ts'
import { FakeWebSocketPair } from './workerd.ts'

const realm = () => currentRealm() as Realm

/**
 * Real WebCrypto works on other threads, so its results come in a later task, and not always in
 * order.
 */
function delayed<Result>(result: Promise<Result>): Promise<Result> {
  const here = realm()
  if (here.cryptoMs === 0) return result
  return new Promise((resolve) =>
    here.after(here.random.below(here.cryptoMs + 1), () => resolve(result)),
  )
}

export function toyCrypto(sizes = KEY_SIZES): Suite {
  const suite = cheapSuite((length) => realm().random.bytes(length), sizes)
  const { hash, aead, signatures } = suite
  return {
    ...suite,
    hash: {
      ...hash,
      extract: hash.hmac,
      expand: async (key, info, length) => checksum([key, info], length),
    },
    aead: {
      async key(bytes) {
        const key = await aead.key(bytes.slice())
        return {
          seal: (nonce, aad, plaintext) => delayed(key.seal(nonce, aad, plaintext)),
          open: (nonce, aad, sealed) => delayed(key.open(nonce, aad, sealed)),
        }
      },
    },
    signatures: { ...signatures, verify: (...what) => delayed(signatures.verify(...what)) },
  }
}

/**
 * The algorithms that the product takes from WebCrypto directly: PBKDF2 and Ed25519. A key is
 * represented by the bytes of its public key.
 */
const subtle = {
  importKey: async (format: string, bytes: Uint8Array) =>
    format === 'pkcs8' ? checksum([bytes]) : bytes.slice(),
  exportKey: async (_format: string, key: Uint8Array) => ({ x: toBase64url(key) }),
  deriveBits: ({ salt }: { salt: Uint8Array }, key: Uint8Array) =>
    delayed(Promise.resolve(checksum([key, salt]).buffer)),
  sign: (_how: string, key: Uint8Array, data: Uint8Array) =>
    delayed(Promise.resolve(checksum([key, data], 64).buffer)),
  verify: (_how: string, key: Uint8Array, signature: Uint8Array, data: Uint8Array) =>
    delayed(Promise.resolve(equalBytes(signature, checksum([key, data], 64)))),
}

function downloadModule(name: string): Promise<void> {
  const here = realm()
  if (here.downloadMs === 0) return Promise.resolve()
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
  realm().listeners.push({ event, listener, signal: options?.signal })
}

function removePageListener(event: string, listener: unknown): void {
  const page = realm()
  page.listeners = page.listeners.filter(
    (each) => each.event !== event || each.listener !== listener,
  )
}

const clearTimer = (timer: Timer | undefined) => timer?.clear()

export const PLATFORM = {
  registerModuleState,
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
    getRandomValues: (bytes: Uint8Array) => {
      bytes.set(realm().random.bytes(bytes.length))
      return bytes
    },
  },
  setTimeout: (ring: (...values: unknown[]) => void, ms = 0, ...values: unknown[]) =>
    realm().setTimer(values.length === 0 ? ring : () => ring(...values), ms),
  setInterval: (ring: () => void, ms: number) => realm().setTimer(ring, ms, true),
  clearTimeout: clearTimer,
  clearInterval: clearTimer,
  queueMicrotask: (task: () => void) => void Promise.resolve().then(task),
  reportError: (error: unknown) => realm().uncaught(error),
  fetch: fakeFetch,
  Headers: FakeHeaders,
  Request: FakeRequest,
  Response: FakeResponse,
  WebSocket: FakeWebSocket,
  WebSocketPair: FakeWebSocketPair,
  WebSocketRequestResponsePair: class {},
  RTCPeerConnection: FakePeerConnection,
}
