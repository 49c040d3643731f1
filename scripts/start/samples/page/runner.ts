// Runs the programs on a sample's page. Each program gets a frame of its own, and the next run ends
// it by replacing that frame.

import { create, find } from './dom.ts'
import { formatLine, type Names } from './output.ts'

type Frame = Window & typeof globalThis

interface RunOptions {
  readonly network: string
  readonly names: Names
  /** The program starts once this has resolved. */
  readonly after?: Promise<unknown> | undefined
  /** Further names that the program may use. */
  readonly globals: object
  onFinished?(): void
  onFailed(error: unknown): void
}

/** Runs Ada's program, and Bob's if the sample has one. */
export function runPeers(): void {
  // Agreements and logins outlast a page, so their samples begin in a new network each time.
  const network = `sample-${crypto.randomUUID().slice(0, 8)}`
  const names: Names = new Map()

  // What each of them has passed to `exchange()`.
  const ada = Promise.withResolvers<unknown>()
  const bob = Promise.withResolvers<unknown>()

  function run(peer: string, own: typeof ada, other: typeof ada, after?: Promise<unknown>): void {
    const release = () => own.resolve(undefined)
    const globals = {
      login: async (user: string) => ({
        edge: await request('closed-edge', {}),
        auth: `/samples/login/${network}/${user}`,
      }),
      exchange(value: unknown) {
        own.resolve(value)
        return other.promise
      },
    }

    void runProgram(peer, {
      network,
      names,
      after,
      globals,
      onFinished: release,
      onFailed: release,
    })
  }

  if (document.querySelector('#Bob')) {
    run('Bob', bob, ada)
  } else {
    bob.resolve(undefined)
  }

  // Ada waits until Bob has finished or is waiting for her, so that he misses nothing.
  run('Ada', ada, bob, bob.promise)
}

export async function runProgram(peer: string, options: RunOptions): Promise<void> {
  const { network, names, after, globals, onFinished, onFailed } = options
  const output = find(`.output[data-peer=${peer}]`)
  const status = Object.assign(create('p', '', 'Preparing …'), { role: 'status' })
  const frame = await openFrame(output, network, status)
  let hasFailed = false

  function fail(error: unknown): void {
    hasFailed = true
    frame.console.error(error)
    Object.assign(status, { className: 'failed', textContent: 'Failed' })
    onFailed(error)
  }

  function finish(durationMs: number): void {
    if (!hasFailed) {
      const seconds = (durationMs / 1_000).toFixed(1)
      status.className = 'finished'
      status.textContent = `Ran without errors in ${seconds} s. Its listeners stay active.`
      onFinished?.()
    }
  }

  showConsole(frame, names)
  frame.addEventListener('error', ({ error, message }) => fail(error ?? message))
  frame.addEventListener('unhandledrejection', ({ reason }) => fail(reason))

  try {
    const bundle = await compile(find<HTMLTextAreaElement>(`#${peer}`).value, status)
    status.textContent = 'Waiting for the other program …'
    await after

    const startedAtMs = performance.now()
    Object.assign(frame, globals, {
      network,
      confirm: (question: string) => confirm(formatLine([question], names).textContent),
      onClientCreated: (client: { id: string | undefined }) => names.set(client, peer),
      onLastLine: () => finish(performance.now() - startedAtMs),
    })

    status.textContent = 'Running …'
    const script = frame.document.createElement('script')
    script.type = 'module'
    script.textContent = `${bundle}\nonLastLine()`
    frame.document.head.append(script)
  } catch (error) {
    fail(error)
  }
}

/** Counts the seconds meanwhile, because a sample's first run may have to install packages. */
async function compile(code: string, status: HTMLElement): Promise<string> {
  const time = Object.assign(create('span', '', ''), { ariaHidden: 'true' })
  status.replaceChildren(
    'Compiling the program, and installing any packages that it needs … ',
    time,
  )

  let seconds = 0
  const timer = setInterval(() => time.replaceChildren(`${++seconds} s`), 1_000)

  return request('bundle', { code }).finally(() => clearInterval(timer))
}

function openFrame(output: HTMLElement, network: string, status: HTMLElement): Promise<Frame> {
  const iframe = document.createElement('iframe')
  iframe.title = output.dataset.title ?? ''
  // Some samples use the URL's fragment as a password, which both peers need.
  iframe.src = `/samples/output#${network}`
  output.replaceChildren(iframe, status)

  return new Promise((resolve) => {
    iframe.addEventListener('load', () => resolve(iframe.contentWindow as Frame))
  })
}

/** Shows what the frame logs in the frame too. */
function showConsole(frame: Frame, names: Names): void {
  for (const level of ['log', 'debug', 'info', 'warn', 'error'] as const) {
    const original = frame.console[level]

    frame.console[level] = (...values) => {
      original(...values)

      const line = Object.assign(formatLine(values, names), { className: level })
      frame.document.querySelector('[role=log]')?.append(line)
      frame.scrollTo(0, frame.document.documentElement.scrollHeight)
    }
  }
}

/** Posts the body to one of the routes in app.ts, or reads that route if there is none. */
export async function request(route: string, body?: object): Promise<string> {
  const headers = { 'Content-Type': 'application/json' }
  const options = body && { method: 'POST', headers, body: JSON.stringify(body) }
  const response = await fetch(`/samples/${route}`, options)

  const text = await response.text()
  if (!response.ok) {
    throw new Error(text)
  }

  return text
}
