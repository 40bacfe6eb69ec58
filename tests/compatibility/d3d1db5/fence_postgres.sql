-- The fence table with the rows that the library at d3d1db5 writes, as PostgreSQL dumps it.
CREATE TABLE public.memcachedlock_fence (
    key text NOT NULL,
    token text NOT NULL COLLATE pg_catalog."C"
);
INSERT INTO public.memcachedlock_fence VALUES ('page', '18168fc908fef028-0000000000000002');
INSERT INTO public.memcachedlock_fence VALUES ('reports/daily', '18168fc908fef028-0000000000000004');
INSERT INTO public.memcachedlock_fence VALUES ('Stra\xc3\x9fe/1', '18168fc908fef028-0000000000000006');
INSERT INTO public.memcachedlock_fence VALUES ('C:\x5cpages', '18168fc908fef028-0000000000000008');
INSERT INTO public.memcachedlock_fence VALUES ('sha256:2d330bc98435ecd7cb32a036c14399b2ca5136f8e6f0bd5ccd2062cd04f2f944', '18168fc908fef028-000000000000000a');
INSERT INTO public.memcachedlock_fence VALUES ('leader', '18168fc908fef028-000000000000000c');
INSERT INTO public.memcachedlock_fence VALUES ('^1^leader', '18168fc908fef028-000000000000000e');
INSERT INTO public.memcachedlock_fence VALUES ('^2^leader', '18168fc908fef028-0000000000000010');
ALTER TABLE ONLY public.memcachedlock_fence
    ADD CONSTRAINT memcachedlock_fence_pkey PRIMARY KEY (key);
