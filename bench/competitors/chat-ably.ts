// A chat with Ably's smallest build that has presence. It needs their service, so it is only built
// and weighed.

import { BaseRealtime, FetchRequest, RealtimePresence, WebSocketTransport } from 'ably/modular'

const plugins = { FetchRequest, RealtimePresence, WebSocketTransport }
const channel = new BaseRealtime({ authUrl: '/auth', plugins }).channels.get('lobby')

await channel.subscribe(({ data }) => document.body.append(data))
await channel.presence.enter()
await channel.publish('chat', 'Hello')
