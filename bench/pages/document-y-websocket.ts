// A shared text with y-websocket. Nothing is stored on the device.

import { WebsocketProvider } from 'y-websocket'
import { Doc } from 'yjs'
import { run } from './editor.ts'

run(async (port, name) => new WebsocketProvider(`ws://127.0.0.1:${port}`, name, new Doc()))
