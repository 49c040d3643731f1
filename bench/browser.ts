// Starts Chromium for a benchmark.

import { type CDPSession, chromium, type LaunchOptions, type Page } from 'playwright-core'
import { launchOptions } from '../test/support/pages/browser.ts'
import { trustFlag } from './front.ts'

export type NewPage = () => Promise<Page>

/** Each page gets a context of its own, so it has its own process, cache and storage. */
export async function openBrowser(
  stack: AsyncDisposableStack,
  options: LaunchOptions = {},
): Promise<NewPage> {
  const browser = stack.use(await chromium.launch(await withDefaults(options)))
  return async () => prepare(await browser.newPage())
}

/** The pages are tabs of one profile, whose cache and storage are on the disk. */
export async function openProfile(
  stack: AsyncDisposableStack,
  options: LaunchOptions,
): Promise<NewPage> {
  const profile = stack.use(await chromium.launchPersistentContext('', await withDefaults(options)))
  return async () => prepare(await profile.newPage())
}

async function withDefaults(options: LaunchOptions): Promise<LaunchOptions> {
  const { executablePath, args } = await launchOptions()

  // The tests' flags for calls and for loopback would add ICE candidates that visitors do not have.
  const isEmulated = options.executablePath !== undefined
  const flags = isEmulated ? args.filter((flag) => !/loopback|media-stream/.test(flag)) : args
  return { executablePath, args: [...flags, '--no-proxy-server', await trustFlag()], ...options }
}

async function prepare(page: Page): Promise<Page> {
  await stopObservingNetwork(page)
  return page.on('pageerror', (error) => {
    process.stderr.write(`page error: ${error.stack ?? error.message}\n`)
  })
}

/** The private parts of a page that lead to Playwright's own DevTools session. */
interface PageInternals {
  readonly _connection: {
    toImpl(page: Page): { delegate: { _mainFrameSession: { _client: Pick<CDPSession, 'send'> } } }
  }
}

function sessionOf(page: Page): Pick<CDPSession, 'send'> {
  return (page as unknown as PageInternals)._connection.toImpl(page).delegate._mainFrameSession
    ._client
}

/**
 * Playwright has Chromium send it a copy of every WebSocket frame and request body, which takes
 * several times as long as the transfer itself. It has no option against that, and only the session
 * that asked for the copies can end them. Afterwards, the page emits no network events.
 */
export async function stopObservingNetwork(page: Page): Promise<void> {
  await sessionOf(page).send('Network.disable')
}

/**
 * Makes the page's requests fail until the result is disposed. Chromium blocks only requests that
 * are observed, so the page is observed meanwhile, which costs little without any traffic.
 */
export async function goOffline(page: Page): Promise<AsyncDisposable> {
  await sessionOf(page).send('Network.enable')
  await page.context().setOffline(true)

  return {
    async [Symbol.asyncDispose]() {
      await page.context().setOffline(false)
      await stopObservingNetwork(page)
    },
  }
}

/**
 * Runs in the page before its scripts. It removes ML-KEM, ML-DSA and ChaCha20-Poly1305 from
 * WebCrypto, because only recent versions of Chromium have them.
 */
export function removeNativeAlgorithms(): void {
  const { prototype } = SubtleCrypto
  const isMissing = (algorithm: unknown) =>
    /^(ML-|ChaCha)/i.test(String((algorithm as Algorithm).name ?? algorithm))

  for (const name of ['importKey', 'generateKey'] as const) {
    const original = prototype[name]
    prototype[name] = function (this: SubtleCrypto, ...args: unknown[]) {
      const isImport = name === 'importKey'
      if (isImport && String(args[0]).startsWith('raw-')) {
        return Promise.reject(new TypeError(`unknown format ${args[0]}`))
      }

      if (isMissing(isImport ? args[2] : args[0])) {
        return Promise.reject(new DOMException('unknown algorithm', 'NotSupportedError'))
      }

      return Reflect.apply(original, this, args)
    }
  }

  const methods = ['encapsulateBits', 'encapsulateKey', 'decapsulateBits', 'decapsulateKey']
  for (const name of [...methods, 'getPublicKey']) {
    Reflect.deleteProperty(prototype, name)
  }

  Reflect.deleteProperty(SubtleCrypto, 'supports')
}

declare global {
  /** The size of all messages that the page has received on WebSockets and data channels. */
  var receivedBytes: number
}

/** Runs in the page before its scripts. */
export function countReceivedBytes(): void {
  globalThis.receivedBytes = 0
  const count = ({ data }: MessageEvent) => {
    receivedBytes += data.byteLength ?? new Blob([data]).size
  }

  globalThis.WebSocket = class extends WebSocket {
    constructor(...args: ConstructorParameters<typeof WebSocket>) {
      super(...args)
      this.addEventListener('message', count)
    }
  }

  // Both ends of a Waypost link create its channels, so none arrives as an event.
  globalThis.RTCPeerConnection = class extends RTCPeerConnection {
    override createDataChannel(label: string, options?: RTCDataChannelInit) {
      const channel = super.createDataChannel(label, options)
      channel.addEventListener('message', count)
      return channel
    }
  }
}
