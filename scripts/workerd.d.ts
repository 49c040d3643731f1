// Declares the globals that exist in workerd but not in Node. Scripts and tests need them because
// they import the Worker's code to read its routes and settings.

declare const WebSocketPair: new () => {
  readonly 0: WebSocket
  readonly 1: WebSocket
}

interface WebSocket {
  accept(): void
}

interface Request {
  readonly cf?: { readonly colo?: string }
}

interface Response {
  readonly webSocket: WebSocket | null
}

interface CacheStorage {
  readonly default: Cache
}

interface ResponseInit {
  readonly webSocket?: WebSocket
}
