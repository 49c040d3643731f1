// Written by `npm run migrations`.

/// <reference path="../../../text-modules.d.ts" />
import step0 from './0000_private.sql'

export const migrations = { name: 'private', steps: [step0] }
