// Runs the programs on a sample's page. This file runs in the browser. Each program gets a frame of
// its own, and the next run ends it by replacing that frame.

type Frame = Window & typeof globalThis

/** One peer's part in a run. */
interface Pane {
  readonly element: HTMLElement
  /** What this peer has passed to `exchange()`. */
  readonly offer: PromiseWithResolvers<unknown>
}

document.querySelector('#run')?.addEventListener('click', run)

function run(): void {
  // Agreements and logins outlast a page, so their samples begin in a new network each time.
  const network = `sample-${crypto.randomUUID().slice(0, 8)}`
  const [ada, bob] = [...document.querySelectorAll<HTMLElement>('.peer')].map((element) => ({
    element,
    offer: Promise.withResolvers(),
  }))

  if (bob) {
    void start(bob, { network, other: ada })
  }

  // Ada waits until Bob has finished or is waiting for her, so that he misses nothing.
  if (ada) {
    void start(ada, { network, other: bob, after: bob?.offer.promise })
  }
}

interface StartOptions {
  readonly network: string
  readonly other: Pane | undefined
  readonly after?: Promise<unknown> | undefined
}

async function start({ element, offer }: Pane, { network, other, after }: StartOptions) {
  const frame = await openFrame(element, network)
  const showState = (state: string) =>
    frame.document.querySelector('[role=status]')?.replaceChildren(state)

  function fail(error: unknown): void {
    frame.console.error(error)
    showState('Failed')
    offer.resolve(undefined)
  }

  showConsole(frame)
  frame.addEventListener('error', ({ error, message }) => fail(error ?? message))
  frame.addEventListener('unhandledrejection', ({ reason }) => fail(reason))

  Object.assign(frame, {
    network,
    login: async (user: string) => ({
      edge: await post('closed-edge'),
      auth: `/samples/login/${network}/${user}`,
    }),
    exchange(value: unknown) {
      offer.resolve(value)
      return other?.offer.promise
    },
    onLastLine() {
      showState('Reached the last line')
      offer.resolve(undefined)
    },
  })

  try {
    const bundle = await post('bundle', { code: element.querySelector('textarea')?.value })
    await after

    showState('Running …')
    const script = frame.document.createElement('script')
    script.type = 'module'
    script.textContent = `${bundle}\nonLastLine()`
    frame.document.head.append(script)
  } catch (error) {
    fail(error)
  }
}

function openFrame(parent: HTMLElement, network: string): Promise<Frame> {
  const iframe = document.createElement('iframe')
  iframe.title = `Output of ${parent.ariaLabel}`
  // Some samples use the URL's fragment as a password, which both peers need.
  iframe.src = `/samples/output#${network}`
  parent.querySelector('.output')?.replaceChildren(iframe)

  return new Promise((resolve) => {
    iframe.addEventListener('load', () => resolve(iframe.contentWindow as Frame))
  })
}

/** Shows what the frame logs in the frame too. */
function showConsole(frame: Frame): void {
  for (const level of ['log', 'debug', 'info', 'warn', 'error'] as const) {
    const original = frame.console[level]

    frame.console[level] = (...values) => {
      original(...values)

      const line = document.createElement('div')
      line.className = level
      line.textContent = values.map(format).join(' ')
      frame.document.querySelector('[role=log]')?.append(line)
      frame.scrollTo(0, frame.document.documentElement.scrollHeight)
    }
  }
}

function format(value: unknown): string {
  if (typeof value !== 'object' || value === null) {
    return String(value)
  }

  // An error from a frame is no instance of our `Error`.
  if ('stack' in value) {
    return 'hint' in value ? `${value}\n${value.hint}` : String(value)
  }

  try {
    return JSON.stringify(value)
  } catch {
    return "(see the browser's console)" // It has a cycle or a bigint.
  }
}

async function post(route: string, body: object = {}): Promise<string> {
  const response = await fetch(`/samples/${route}`, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify(body),
  })

  const text = await response.text()
  if (!response.ok) {
    throw new Error(text)
  }

  return text
}
