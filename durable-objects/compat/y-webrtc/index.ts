// The Durable Object class that serves y-webrtc clients.

export { YWebrtcHub } from './y-webrtc-hub.ts'
