-- The fence table with the rows that the library at e2fcf34 writes, as SQLite dumps it.
CREATE TABLE memcachedlock_fence (key TEXT PRIMARY KEY, token TEXT NOT NULL);
INSERT INTO "memcachedlock_fence" VALUES('page','18168fc908fef028-0000000000000009+18168fc908fef028-0000000000000008');
INSERT INTO "memcachedlock_fence" VALUES('Stra\xc3\x9fe/1','18168fc908fef028-0000000000000006+');
INSERT INTO "memcachedlock_fence" VALUES('Straße/1','18168fc908fef028-0000000000000006+');
INSERT INTO "memcachedlock_fence" VALUES('\lock:Stra\xc3\x9fe/1\in:memcachedlock:*','18168fc908fef028-0000000000000007');
INSERT INTO "memcachedlock_fence" VALUES('\lock:page\in:memcachedlock:*','18168fc908fef028-0000000000000008');
INSERT INTO "memcachedlock_fence" VALUES('\lock:page\in:memcachedlock:shop^*','18168fc908fef028-000000000000000a');
