// Written by `npm run migrations`.

/// <reference path="../../../text-modules.d.ts" />
import step0 from './0000_network.sql'

export const migrations = { name: 'monitoring', steps: [step0] }
