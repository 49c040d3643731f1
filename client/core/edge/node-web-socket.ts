// Opens WebSockets that Node can close on a dead connection. Browsers never load this file.
//
// After `close()`, Node's WebSocket waits for the other side's close frame indefinitely, and its
// TCP socket keeps the process alive (Node 26, 2027). It has no `terminate()`. However, undici
// publishes each request and its socket on diagnostics channels, and it creates the request inside
// the WebSocket's constructor. So we can find the TCP socket, and destroy it.
// https://github.com/nodejs/undici/blob/main/docs/docs/api/DiagnosticsChannel.md

interface RequestEvent {
  readonly request: object
  readonly socket: { destroy(): void }
}

type Subscribe = (channel: string, listener: (event: RequestEvent) => void) => void

interface NodeProcess {
  getBuiltinModule?(name: string): { subscribe: Subscribe; unsubscribe: Subscribe }
}

/** How long to wait for the last messages and the close frame to be sent. */
const CLOSE_TIMEOUT_MS = 2_000

const diagnostics = (globalThis as { process?: NodeProcess }).process?.getBuiltinModule?.(
  'diagnostics_channel',
)
/** The TCP socket of each HTTP request. */
const tcpSockets = new WeakMap<object, RequestEvent['socket']>()
/** The HTTP request that opened each WebSocket. */
const upgradeRequests = new WeakMap<object, object>()
let isSubscribed = false

function recordTcpSocket({ request, socket }: RequestEvent): void {
  tcpSockets.set(request, socket)
}

export function openWebSocket(url: URL, subprotocols?: string[]): WebSocket {
  if (diagnostics === undefined) {
    return new WebSocket(url, subprotocols)
  }

  if (!isSubscribed) {
    diagnostics.subscribe('undici:client:sendHeaders', recordTcpSocket)
    isSubscribed = true
  }

  // The request that undici creates while the constructor runs must be that of this WebSocket.
  let upgradeRequest = {}
  const captureRequest = ({ request }: RequestEvent) => {
    upgradeRequest = request
  }
  diagnostics.subscribe('undici:request:create', captureRequest)

  try {
    const socket = new WebSocket(url, subprotocols)
    upgradeRequests.set(socket, upgradeRequest)
    return socket
  } finally {
    diagnostics.unsubscribe('undici:request:create', captureRequest)
  }
}

/**
 * Closes the socket. In Node, also destroys its TCP socket if the other side does not answer the
 * close frame in time.
 */
export function closeWebSocket(
  socket: Pick<WebSocket, 'readyState' | 'close'>,
  code?: number,
): void {
  // Closing a socket that is still connecting aborts its request, which is enough.
  const isConnecting = socket.readyState === WebSocket.CONNECTING
  const upgradeRequest = upgradeRequests.get(socket)
  const tcp = upgradeRequest && tcpSockets.get(upgradeRequest)

  socket.close(code)
  if (isConnecting || tcp === undefined) {
    return
  }

  const destroyIfOpen = () => {
    if (socket.readyState !== WebSocket.CLOSED) {
      tcp.destroy()
    }
  }
  const timer = setTimeout(destroyIfOpen, CLOSE_TIMEOUT_MS) as { unref?(): void }
  timer.unref?.()
}
