// Reads a record from a bare Durable Object, and trusts the answer.

import { run } from './record.ts'

run(async () => async (key) => (await fetch(`/records/${key}`)).bytes())
