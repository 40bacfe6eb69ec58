-- The fence table with the rows that the library at e2fcf34 writes, as PostgreSQL dumps it.
CREATE TABLE public.memcachedlock_fence (
    key text NOT NULL,
    token text NOT NULL COLLATE pg_catalog."C"
);
INSERT INTO public.memcachedlock_fence VALUES ('Stra\xc3\x9fe/1', '18168fc908fef028-0000000000000006+');
INSERT INTO public.memcachedlock_fence VALUES ('Straße/1', '18168fc908fef028-0000000000000006+');
INSERT INTO public.memcachedlock_fence VALUES ('\lock:Stra\xc3\x9fe/1\in:memcachedlock:*', '18168fc908fef028-0000000000000007');
INSERT INTO public.memcachedlock_fence VALUES ('\lock:page\in:memcachedlock:*', '18168fc908fef028-0000000000000008');
INSERT INTO public.memcachedlock_fence VALUES ('page', '18168fc908fef028-0000000000000009+18168fc908fef028-0000000000000008');
INSERT INTO public.memcachedlock_fence VALUES ('\lock:page\in:memcachedlock:shop^*', '18168fc908fef028-000000000000000a');
ALTER TABLE ONLY public.memcachedlock_fence
    ADD CONSTRAINT memcachedlock_fence_pkey PRIMARY KEY (key);
