// The network of one device. It wraps the browser's networking APIs in the device's iframe, to cut
// their connections and to show their traffic. The client knows nothing about it, and reacts as it
// would to any other outage.

/** What a device can reach. */
export interface Reach {
  readonly edge: boolean
  readonly peers: boolean
}

/** A binary WebSocket message between this device and the edge. */
export interface EdgeFrame {
  readonly direction: 'sent' | 'received'
  readonly url: string
  readonly bytes: Uint8Array
}

/** The close code with which browsers report a broken connection (RFC 6455, section 7.4.1). */
const ABNORMAL_CLOSURE = 1006
/** A connection that may only use TURN servers, and has none, can never open. */
const BLOCKED_CONFIGURATION: RTCConfiguration = { iceTransportPolicy: 'relay', iceServers: [] }

export class DeviceNetwork {
  #onFrame: ((frame: EdgeFrame) => void) | undefined
  /**
   * A device has two *routes*, to the edge and to its peers. Aborting a route's controller ends all
   * the connections that use it. Restoring the route replaces the controller.
   */
  #toEdge = new AbortController()
  #toPeers = new AbortController()

  constructor() {
    const getEdgeSignal = () => this.#toEdge.signal

    wrapFetch(getEdgeSignal)
    wrapWebSockets(getEdgeSignal, (frame) => this.#onFrame?.(frame))
    wrapPeerConnections(() => this.#toPeers.signal)

    // A client that believes it has a network would report the outage in the edge's metrics.
    Object.defineProperty(navigator, 'onLine', {
      get: () => parent.navigator.onLine && !getEdgeSignal().aborted,
    })
  }

  /** Calls the listener with each frame between this device and the edge. */
  watchFrames(listener: (frame: EdgeFrame) => void): void {
    this.#onFrame = listener
  }

  setReach({ edge, peers }: Reach): void {
    const isEdgeRestored = edge && this.#toEdge.signal.aborted
    const arePeersRestored = peers && this.#toPeers.signal.aborted

    this.#toEdge = switchRoute(this.#toEdge, edge)
    this.#toPeers = switchRoute(this.#toPeers, peers)

    if (isEdgeRestored || arePeersRestored) {
      dispatchEvent(new Event('online'))
    }
  }
}

/** A route's signal is aborted for as long as the route is cut. */
function switchRoute(route: AbortController, isOpen: boolean): AbortController {
  if (!isOpen) {
    route.abort(new TypeError('the playground has cut this connection'))
    return route
  }

  return route.signal.aborted ? new AbortController() : route
}

function wrapFetch(getRouteSignal: () => AbortSignal): void {
  const browserFetch = fetch

  window.fetch = (input, init) => {
    const signal = init?.signal
      ? AbortSignal.any([init.signal, getRouteSignal()])
      : getRouteSignal()
    return browserFetch(input, { ...init, signal })
  }
}

function wrapWebSockets(
  getRouteSignal: () => AbortSignal,
  onFrame: (frame: EdgeFrame) => void,
): void {
  window.WebSocket = class extends WebSocket {
    constructor(url: string | URL, protocols?: string | string[]) {
      const signal = getRouteSignal()
      signal.throwIfAborted()
      super(url, protocols)

      // A script can only close a socket cleanly, so we replace the browser's event with the one
      // that a broken connection causes.
      const cut = () => {
        this.close()
        this.dispatchEvent(new CloseEvent('close', { code: ABNORMAL_CLOSURE }))
      }
      signal.addEventListener('abort', cut)
      this.addEventListener('close', (event) => {
        signal.removeEventListener('abort', cut)

        const isFromBrowser = event.isTrusted
        if (signal.aborted && isFromBrowser) {
          event.stopImmediatePropagation()
        }
      })

      this.addEventListener('message', ({ data }) => this.#record('received', data))
    }

    override send(data: Parameters<WebSocket['send']>[0]): void {
      super.send(data)
      this.#record('sent', data)
    }

    #record(direction: 'sent' | 'received', data: unknown): void {
      if (data instanceof ArrayBuffer || data instanceof Uint8Array) {
        onFrame({ direction, url: this.url, bytes: new Uint8Array(data.slice(0)) })
      }
    }
  }
}

function wrapPeerConnections(getRouteSignal: () => AbortSignal): void {
  if (typeof RTCPeerConnection !== 'function') {
    return
  }

  window.RTCPeerConnection = class extends RTCPeerConnection {
    readonly #routeSignal = getRouteSignal()

    constructor(configuration?: RTCConfiguration) {
      super(getRouteSignal().aborted ? BLOCKED_CONFIGURATION : configuration)
      this.#routeSignal.addEventListener('abort', this.#cut)
    }

    override close(): void {
      this.#routeSignal.removeEventListener('abort', this.#cut)
      super.close()
    }

    readonly #cut = () => {
      this.close()
      // Browsers fire no event when a script closes the connection.
      this.dispatchEvent(new Event('connectionstatechange'))
    }
  }
}
