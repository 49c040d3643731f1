// Reads a record without a client.

import { createDhtReader } from '../../client/dht/reader.ts'
import { run } from './record.ts'

run(async () => createDhtReader({ edge: '/edge' }).get)
