// Drives Chromium, Firefox and WebKit through one small interface.
//
// Playwright cannot do this job: it needs its own patched builds of Firefox and WebKit, it does not
// support the back/forward cache, and it keeps every page in the foreground. So each browser is
// driven by its own protocol: the DevTools protocol for Chromium, WebDriver BiDi for Firefox, and
// classic WebDriver for WebKitGTK. All of them are configured so that their own background requests
// stay on this machine.

import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { freePort } from '../servers/local-edge.ts'
import { type BrowserName, homeIn, Program, requireProgram, temporaryFolder } from './programs.ts'
import { type Engine, Tab } from './tab.ts'

export interface Browser extends AsyncDisposable {
  readonly name: BrowserName
  readonly version: string
  /** Opens a tab. All tabs of a browser share its storage. */
  open(url: string): Promise<Tab>
  /** Stops the whole browser without warning. Returns a function that resumes it. */
  suspend(): () => void
}

type Start = (path: string, home: string, stack: AsyncDisposableStack) => Promise<Engine>

/**
 * Starts a browser with an empty profile. Chromium and Firefox have a fake camera and microphone.
 * In Chromium, every host name that ends in `.test` leads to this machine, which gives tests an
 * insecure context.
 *
 * @example
 * await using firefox = await launch('Firefox')
 * const tab = await firefox.open(url)
 * console.log(await tab.evaluate('navigator.userAgent'))
 */
export async function launch(name: BrowserName): Promise<Browser> {
  await using stack = new AsyncDisposableStack()
  const start = { Chromium: startChromium, Firefox: startFirefox, WebKit: startWebKit }[name]
  const { version, program, newTab } = await start(
    await requireProgram(name),
    temporaryFolder(stack),
    stack,
  )

  const running = stack.move()
  return {
    name,
    version,
    async open(url) {
      const tab = new Tab(name, await newTab(url))
      await tab.loaded()
      return tab
    },
    suspend: () => program.suspend(),
    [Symbol.asyncDispose]: () => running.disposeAsync(),
  }
}

/**
 * Connects to the DevTools protocol or to WebDriver BiDi, which frame their commands in the same
 * way.
 */
async function connectToDebugger(url: string, program: Program) {
  const socket = new WebSocket(url)
  const ended = program.ended.then((ending) => ({ error: ending }))
  const waiting = new Map<number, (answer: object) => void>()
  let lastId = 0
  socket.addEventListener('message', ({ data }) => {
    const answer = JSON.parse(data)
    waiting.get(answer.id)?.(answer)
    waiting.delete(answer.id)
  })

  await once(socket, 'open', { signal: AbortSignal.timeout(60_000) })
  return async <Result>(
    method: string,
    params: object = {},
    sessionId?: string,
  ): Promise<Result> => {
    const id = ++lastId
    socket.send(JSON.stringify({ id, method, params, sessionId }))

    const answer = await Promise.race([
      new Promise<object>((resolve) => waiting.set(id, resolve)),
      ended,
    ])
    if ('result' in answer) {
      return answer.result as Result
    }

    throw new Error(`${method} failed: ${JSON.stringify(answer)}`)
  }
}

interface Evaluation {
  readonly result?: { readonly value: string }
  readonly exceptionDetails?: object
}

function unwrapEvaluation({ result, exceptionDetails }: Evaluation): string {
  if (result === undefined || exceptionDetails) {
    throw new Error(JSON.stringify(exceptionDetails))
  }

  return result.value
}

const CHROMIUM_FLAGS = [
  '--headless',
  '--remote-debugging-port=0',
  '--no-first-run',
  '--disable-gpu',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
  '--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.0.0.1',
  '--disable-features=WebRtcHideLocalIpsWithMdns,WebUIOmniboxPopup,WebUIOmniboxAimPopup,SpareRendererForSitePerProcess',
  '--allow-loopback-in-peer-connection',
  '--use-fake-device-for-media-stream',
  '--use-fake-ui-for-media-stream',
  '--autoplay-policy=no-user-gesture-required',
  // The headless shell has no back/forward cache without this flag.
  '--enable-bfcache',
  ...(process.getuid?.() === 0 ? ['--no-sandbox'] : []),
]

const startChromium: Start = async (path, home, stack) => {
  const program = stack.use(
    new Program(path, [...CHROMIUM_FLAGS, `--user-data-dir=${home}`, 'about:blank']),
  )
  const address = await program.waitFor(
    (output) => /DevTools listening on (\S+)\s/.exec(output)?.[1],
  )
  const send = await connectToDebugger(address, program)
  const { product } = await send<{ product: string }>('Browser.getVersion')

  return {
    version: product.replace(/.*\//, ''),
    program,
    async newTab(url) {
      // A window of its own keeps each tab visible.
      const target = await send<object>('Target.createTarget', { url, newWindow: true })
      const { sessionId } = await send<{ sessionId: string }>('Target.attachToTarget', {
        ...target,
        flatten: true,
      })

      return {
        run: (expression) =>
          send<Evaluation>('Runtime.evaluate', { expression, awaitPromise: true }, sessionId).then(
            unwrapEvaluation,
          ),
        close: () => send('Target.closeTarget', target),
        setFrozen: (isFrozen) =>
          send('Page.setWebLifecycleState', { state: isFrozen ? 'frozen' : 'active' }, sessionId),
      }
    },
  }
}

const FIREFOX_PREFERENCES = {
  'media.navigator.streams.fake': true,
  'media.navigator.permission.disabled': true,
  'media.autoplay.default': 0,
  'media.peerconnection.ice.loopback': true,
  'media.peerconnection.ice.obfuscate_host_addresses': false,
  // Configuring a nonexistent proxy stops Firefox's background requests from leaving this machine.
  // Loopback traffic bypasses it.
  'network.proxy.type': 1,
  'network.proxy.socks': '127.0.0.1',
  'network.proxy.socks_port': 9,
  'network.proxy.failover_direct': false,
  'network.proxy.allow_bypass': false,
  // Spare processes only cost CPU time.
  'dom.ipc.processPrelaunch.enabled': false,
}

const startFirefox: Start = async (path, home, stack) => {
  const lines = Object.entries(FIREFOX_PREFERENCES).map(
    ([name, value]) => `user_pref("${name}", ${JSON.stringify(value)});`,
  )
  writeFileSync(join(home, 'user.js'), lines.join('\n'))

  const args = [
    '--headless',
    '--no-remote',
    '--profile',
    home,
    '--remote-debugging-port=0',
    'about:blank',
  ]

  const program = stack.use(new Program(path, args, homeIn(home)))
  const address = await program.waitFor(
    (output) => /WebDriver BiDi listening on (\S+)\s/.exec(output)?.[1],
  )
  const send = await connectToDebugger(`${address}/session`, program)
  const session = await send<{ capabilities: { browserVersion: string } }>('session.new', {
    capabilities: {},
  })

  return {
    version: session.capabilities.browserVersion,
    program,
    async newTab(url) {
      const { context } = await send<{ context: string }>('browsingContext.create', { type: 'tab' })
      await send('browsingContext.navigate', { context, url, wait: 'complete' })
      return {
        run: (expression) =>
          send<Evaluation>('script.evaluate', {
            expression,
            target: { context },
            awaitPromise: true,
          }).then(unwrapEvaluation),
        close: () => send('browsingContext.close', { context }),
      }
    },
  }
}

/**
 * WebKitGTK has no headless mode, so it gets a virtual display. Its WebDriver runs one command at a
 * time, for all tabs together.
 */
const startWebKit: Start = async (path, home, stack) => {
  const screen = stack.use(new Program('Xvfb', ['-displayfd', '1', '-nolisten', 'tcp']))
  const display = await screen.waitFor((output) => /^(\d+)\n/m.exec(output)?.[1])
  const port = await freePort()
  const env = {
    ...homeIn(home),
    DISPLAY: `:${display}`,
    GDK_BACKEND: 'x11',
    NO_AT_BRIDGE: '1',
    WEBKIT_DISABLE_COMPOSITING_MODE: '1',
    // The sandbox needs namespaces that containers do not allow. This browser only ever loads the
    // pages of tests.
    WEBKIT_DISABLE_SANDBOX_THIS_IS_DANGEROUS: '1',
  }

  const program = stack.use(new Program(path, [`--port=${port}`], env))
  async function send<Result>(method: string, route: string, body?: object): Promise<Result> {
    const response = await fetch(`http://127.0.0.1:${port}/${route}`, {
      method,
      body: JSON.stringify(body),
    })
    const { value } = await response.json()

    if (!response.ok) {
      throw new Error(`${route} failed: ${value.error}: ${value.message}`)
    }

    return value
  }

  await program.waitFor(() => send('GET', 'status'))
  const { sessionId, capabilities } = await send<{
    sessionId: string
    capabilities: { browserVersion: string }
  }>('POST', 'session', { capabilities: { alwaysMatch: { timeouts: { script: 300_000 } } } })
  let queue: Promise<unknown> = Promise.resolve()

  function sendTo<Result>(
    handle: string,
    method: string,
    route: string,
    body?: object,
  ): Promise<Result> {
    const result = queue
      .then(() => send('POST', `session/${sessionId}/window`, { handle }))
      .then(() => send<Result>(method, `session/${sessionId}/${route}`, body))
    queue = result.catch(() => {})

    return result
  }

  // The first window stays open, because the session would end with its last window.
  const first = await send<string>('GET', `session/${sessionId}/window`)
  return {
    version: capabilities.browserVersion,
    program,
    async newTab(url) {
      const { handle } = await sendTo<{ handle: string }>(first, 'POST', 'window/new', {
        type: 'window',
      })
      await sendTo(handle, 'POST', 'url', { url })

      return {
        run: (expression) =>
          sendTo(handle, 'POST', 'execute/sync', { script: `return ${expression}`, args: [] }),
        close: () => sendTo(handle, 'DELETE', 'window'),
      }
    },
  }
}
