// Four services that call each other through otelgrpc. Prints the id of their trace.
//
// The call from shop to payments fails, and so does the request. Shop then calls ads, which survives a failure of its cache.
package main

import (
	"context"
	"fmt"
	"log"
	"net"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/otel/attribute"
	otelcodes "go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// A service has one method, Call, whose messages are empty.
type service struct {
	name    string
	traces  *sdk.TracerProvider
	server  *grpc.Server
	address string
}

func start(name string, handle func(context.Context) error) *service {
	s := &service{name: name, traces: sdk.NewTracerProvider(
		sdk.WithBatcher(must(otlptracegrpc.New(context.Background()))),
		sdk.WithResource(resource.NewSchemaless(attribute.String("service.name", name))),
	)}
	s.server = grpc.NewServer(grpc.StatsHandler(otelgrpc.NewServerHandler(s.options()...)))
	method := func(_ any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		// Read the request first, as generated handlers do. If an error arrives before the client has sent its request,
		// grpc-go records the call as successful in the client's span.
		must(0, decode(&emptypb.Empty{}))
		return &emptypb.Empty{}, handle(ctx)
	}
	s.server.RegisterService(&grpc.ServiceDesc{ServiceName: name, Methods: []grpc.MethodDesc{{MethodName: "Call", Handler: method}}}, nil)
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	s.address = listener.Addr().String()
	go s.server.Serve(listener)
	return s
}

func (s *service) options() []otelgrpc.Option {
	return []otelgrpc.Option{otelgrpc.WithTracerProvider(s.traces), otelgrpc.WithPropagators(propagation.TraceContext{})}
}

func (s *service) call(ctx context.Context, callee *service) error {
	connection := must(grpc.NewClient(callee.address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStatsHandler(otelgrpc.NewClientHandler(s.options()...))))
	defer connection.Close()
	return connection.Invoke(ctx, "/"+callee.name+"/Call", &emptypb.Empty{}, &emptypb.Empty{})
}

func main() {
	payments := start("payments", func(context.Context) error { return status.Error(codes.Internal, "ledger is locked") })
	cache := start("cache", func(context.Context) error { return status.Error(codes.Unavailable, "warming up") })
	var ads *service
	ads = start("ads", func(ctx context.Context) error {
		_ = ads.call(ctx, cache)
		return nil
	})
	shop := start("shop", nil)

	ctx, span := shop.traces.Tracer("shop").Start(context.Background(), "checkout")
	if err := shop.call(ctx, payments); err != nil {
		span.SetStatus(otelcodes.Error, "checkout failed")
	}
	must(0, shop.call(ctx, ads))
	span.End()

	// The root is exported last, so that the trace is not complete before all spans have arrived.
	for _, s := range []*service{cache, ads, payments, shop} {
		s.server.GracefulStop()
		must(0, s.traces.Shutdown(context.Background()))
	}
	fmt.Println(span.SpanContext().TraceID())
}
