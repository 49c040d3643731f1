// Written by `npm run migrations`.

/// <reference path="../../../../sql.d.ts" />
import step0 from './0000_y-websocket.sql'

export const migrations = { name: 'compat/y-websocket', steps: [step0] }
