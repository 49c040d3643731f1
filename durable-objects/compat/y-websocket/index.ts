// The Durable Object class that serves y-websocket clients.

export { YWebsocketRoom } from './y-websocket-room.ts'
