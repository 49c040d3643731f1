// Written by `npm run migrations`.

/// <reference path="../../text-modules.d.ts" />
import step0 from './0000_shard.sql'

export const migrations = { name: 'dht', steps: [step0] }
