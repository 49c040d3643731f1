CREATE TABLE `objects` (
	`name` text NOT NULL,
	`binding` text NOT NULL,
	`deleted_at_ms` integer,
	PRIMARY KEY(`name`, `binding`)
) WITHOUT ROWID;
